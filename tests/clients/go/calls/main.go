// Command calls makes many calls with etcd's own client library, in the ways in which programs do. The tests build it with
// the library of today (go.mod) and with an old one that is still in use (old.mod), and run it against
// Raft-KV. It ends with the first thing that is not as it should be.
package main

import (
	"context"
	"fmt"
	"os"
	"strings"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/encoding/gzip"
)

// No call takes longer, on a machine that is busy.
const limit = 20 * time.Second

func main() {
	if len(os.Args) != 2 {
		fmt.Fprintln(os.Stderr, "usage: calls host:port,host:port")
		os.Exit(2)
	}
	endpoints := strings.Split(os.Args[1], ",")
	for _, way := range []struct {
		name      string
		endpoints []string
		options   []grpc.DialOption
	}{
		{"one endpoint", endpoints[:1], nil},
		{"all endpoints", endpoints, nil},
		{"compressed", endpoints, []grpc.DialOption{
			grpc.WithDefaultCallOptions(grpc.UseCompressor(gzip.Name)),
		}},
	} {
		if err := use(way.endpoints, way.options); err != nil {
			fmt.Fprintf(os.Stderr, "%s: %v\n", way.name, err)
			os.Exit(1)
		}
	}
}

func use(endpoints []string, options []grpc.DialOption) error {
	client, err := clientv3.New(clientv3.Config{
		Endpoints:   endpoints,
		DialTimeout: limit,
		DialOptions: options,
	})
	if err != nil {
		return err
	}
	defer client.Close()
	for _, step := range []func(context.Context, *clientv3.Client) error{keys, cancelled, large} {
		ctx, cancel := context.WithTimeout(context.Background(), limit)
		err := step(ctx, client)
		cancel()
		if err != nil {
			return err
		}
	}
	return nil
}

func keys(ctx context.Context, client *clientv3.Client) error {
	if _, err := client.Put(ctx, "key", "one"); err != nil {
		return fmt.Errorf("put: %w", err)
	}
	txn, err := client.Txn(ctx).If(clientv3.Compare(clientv3.Value("key"), "=", "one")).
		Then(clientv3.OpPut("key", "two")).Commit()
	if err != nil || !txn.Succeeded {
		return fmt.Errorf("txn: %v, %w", txn, err)
	}
	if err := holds(ctx, client, "two"); err != nil {
		return err
	}
	if _, err := client.Delete(ctx, "key"); err != nil {
		return fmt.Errorf("delete: %w", err)
	}
	if _, err := client.MemberList(ctx); err != nil {
		return fmt.Errorf("member list: %w", err)
	}
	return nil
}

func holds(ctx context.Context, client *clientv3.Client, value string) error {
	found, err := client.Get(ctx, "key")
	if err != nil {
		return fmt.Errorf("get: %w", err)
	}
	if len(found.Kvs) != 1 || string(found.Kvs[0].Value) != value {
		return fmt.Errorf("get: %v", found.Kvs)
	}
	return nil
}

// Many calls are given up at once, again and again; patient ones on the same connection are answered.
func cancelled(ctx context.Context, client *clientv3.Client) error {
	for round := 0; round < 5; round++ {
		short, cancel := context.WithCancel(ctx)
		var calls sync.WaitGroup
		for n := 0; n < 200; n++ {
			calls.Add(1)
			go func() {
				defer calls.Done()
				client.Get(short, "key")
			}()
		}
		patient := make(chan error)
		go func() {
			_, err := client.Put(ctx, "patient", "value")
			patient <- err
		}()
		cancel()
		calls.Wait()
		if err := <-patient; err != nil {
			return fmt.Errorf("put beside cancelled calls: %w", err)
		}
	}
	return nil
}

func large(ctx context.Context, client *clientv3.Client) error {
	value := strings.Repeat("value", 200_000)
	if _, err := client.Put(ctx, "key", value); err != nil {
		return fmt.Errorf("put a large value: %w", err)
	}
	return holds(ctx, client, value)
}
