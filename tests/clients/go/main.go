// Command example does with etcd's own client library what programs do with it, while members are killed.
// Start `raft-kv playground`, and then
//
//	go run . 127.0.0.1:2379,127.0.0.1:22379,127.0.0.1:32379
//
// It ends with the first thing that is not as it should be.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

// ttl is how long a lease lives that nobody renews, in seconds.
const ttl = 10

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Minute)
	defer cancel()
	client, err := clientv3.New(clientv3.Config{
		Endpoints:   strings.Split(os.Args[1], ","),
		DialTimeout: 20 * time.Second,
	})
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	for _, step := range []struct {
		name string
		run  func(context.Context, *clientv3.Client) error
	}{
		{"keys", keys}, {"watch", watch}, {"lease", lease}, {"lock", lock}, {"election", election},
	} {
		if err := step.run(ctx, client); err != nil {
			log.Fatalf("%s: %v", step.name, err)
		}
	}
}

// membersAreKilled returns when every member was killed, the leader first, and runs again.
func membersAreKilled() {
	fmt.Println("Kill the leader and start it again, then the other members; then press Enter.")
	fmt.Scanln()
}

func keys(ctx context.Context, client *clientv3.Client) error {
	if _, err := client.Put(ctx, "greeting", "hello"); err != nil {
		return err
	}
	swapped, err := client.Txn(ctx).
		If(clientv3.Compare(clientv3.Value("greeting"), "=", "hello")).
		Then(clientv3.OpPut("greeting", "good bye")).
		Else(clientv3.OpGet("greeting")).
		Commit()
	if err != nil {
		return err
	}
	found, err := client.Get(ctx, "greeting")
	if err != nil {
		return err
	}
	if !swapped.Succeeded || string(found.Kvs[0].Value) != "good bye" {
		return fmt.Errorf("unexpected: %v, %v", swapped, found)
	}
	_, err = client.Delete(ctx, "greeting")
	return err
}

// watch is told every change of a key once, in order: its versions are 1, 2, 3 and so on.
func watch(ctx context.Context, client *clientv3.Client) error {
	if _, err := client.Delete(ctx, "watched"); err != nil {
		return err
	}
	changes := client.Watch(ctx, "watched")
	killed := make(chan struct{})
	go func() {
		membersAreKilled()
		close(killed)
	}()
	for writing := true; writing; {
		select {
		case <-killed:
			writing = false
		case <-time.After(10 * time.Millisecond):
			// When a member dies that has it, this may have happened or not: the watch tells.
			client.Put(ctx, "watched", "another")
		}
	}
	if _, err := client.Put(ctx, "watched", "last"); err != nil {
		return err
	}
	version := int64(0)
	for response := range changes {
		if err := response.Err(); err != nil {
			return err
		}
		for _, event := range response.Events {
			version++
			if event.Kv.Version != version {
				return fmt.Errorf("version %d after %d", event.Kv.Version, version-1)
			}
			if string(event.Kv.Value) == "last" {
				return nil
			}
		}
	}
	return errors.New("ended early")
}

// lease keeps a key for as long as it is renewed, and takes it away when it is revoked.
func lease(ctx context.Context, client *clientv3.Client) error {
	granted, err := client.Grant(ctx, ttl)
	if err != nil {
		return err
	}
	if _, err := client.Put(ctx, "leased", "value", clientv3.WithLease(granted.ID)); err != nil {
		return err
	}
	renewals, err := client.KeepAlive(ctx, granted.ID)
	if err != nil {
		return err
	}
	membersAreKilled()
	// By then it would have expired, were it not renewed.
	enough := time.After((ttl + 2) * time.Second)
	for waiting := true; waiting; {
		select {
		case _, renewed := <-renewals:
			if !renewed {
				return errors.New("expired")
			}
		case <-enough:
			waiting = false
		}
	}
	kept, err := client.Get(ctx, "leased")
	if err != nil {
		return err
	}
	if _, err := client.Revoke(ctx, granted.ID); err != nil {
		return err
	}
	gone, err := client.Get(ctx, "leased")
	if err != nil {
		return err
	}
	if kept.Count != 1 || gone.Count != 0 {
		return fmt.Errorf("%d keys before it was revoked, %d after", kept.Count, gone.Count)
	}
	return nil
}

// lock has one owner at a time; the next one waits.
func lock(ctx context.Context, client *clientv3.Client) error {
	first, second, err := sessions(client)
	if err != nil {
		return err
	}
	defer first.Close()
	defer second.Close()
	owned := concurrency.NewMutex(first, "lock")
	if err := owned.Lock(ctx); err != nil {
		return err
	}
	next := make(chan error, 1)
	go func() { next <- concurrency.NewMutex(second, "lock").Lock(ctx) }()
	if err := untilBothQueue(ctx, client, "lock"); err != nil {
		return err
	}
	membersAreKilled()
	select {
	case err := <-next:
		return fmt.Errorf("the second did not wait for the first: %v", err)
	default:
	}
	if err := owned.Unlock(ctx); err != nil {
		return err
	}
	return <-next
}

// election has one winner at a time; the others wait until it resigns.
func election(ctx context.Context, client *clientv3.Client) error {
	first, second, err := sessions(client)
	if err != nil {
		return err
	}
	defer first.Close()
	defer second.Close()
	won := concurrency.NewElection(first, "election")
	if err := won.Campaign(ctx, "first"); err != nil {
		return err
	}
	next := make(chan error, 1)
	go func() { next <- concurrency.NewElection(second, "election").Campaign(ctx, "second") }()
	if err := untilBothQueue(ctx, client, "election"); err != nil {
		return err
	}
	membersAreKilled()
	if err := leads(ctx, won, "first"); err != nil {
		return err
	}
	if err := won.Resign(ctx); err != nil {
		return err
	}
	if err := <-next; err != nil {
		return err
	}
	return leads(ctx, won, "second")
}

func leads(ctx context.Context, election *concurrency.Election, name string) error {
	leader, err := election.Leader(ctx)
	if err == nil && string(leader.Kvs[0].Value) != name {
		err = fmt.Errorf("%s leads, not %s", leader.Kvs[0].Value, name)
	}
	return err
}

// untilBothQueue returns when the second owner has its place in the queue. The request for it is a write, which this library does not
// repeat when the member that has it dies.
func untilBothQueue(ctx context.Context, client *clientv3.Client, name string) error {
	for {
		places, err := client.Get(ctx, name+"/", clientv3.WithPrefix(), clientv3.WithCountOnly())
		if err != nil || places.Count == 2 {
			return err
		}
		time.Sleep(10 * time.Millisecond)
	}
}

// sessions returns two owners of locks and elections: each is a lease that its client renews.
func sessions(client *clientv3.Client) (first, second *concurrency.Session, err error) {
	if first, err = concurrency.NewSession(client, concurrency.WithTTL(ttl)); err != nil {
		return nil, nil, err
	}
	second, err = concurrency.NewSession(client, concurrency.WithTTL(ttl))
	return first, second, err
}
