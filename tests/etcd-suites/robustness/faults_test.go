package robustness

import (
	"context"
	"errors"
	"fmt"
	"math/rand"
	"slices"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/tests/v3/framework/e2e"
	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"
)

// The progress that every member must make before and after each fault.
const revisionsBetweenFaults = 50

var faults = []struct {
	name   string
	inject func(context.Context, e2e.EtcdProcess, time.Duration) error
	target string
}{
	{"kill", kill, "leader"},
	{"kill", kill, "follower"},
	{"kill", kill, "all"},
	{"pause", pause, "leader"},
	{"pause", pause, "follower"},
}

// injectFaults injects each fault once, in a random order.
func injectFaults(t *testing.T, cluster *e2e.EtcdProcessCluster, random *rand.Rand) error {
	for _, i := range random.Perm(len(faults)) {
		leader, err := waitForProgress(t.Context(), cluster)
		if err != nil {
			return err
		}
		fault, members := faults[i], cluster.Procs
		follower := (leader + 1 + random.Intn(len(members)-1)) % len(members)
		targets := map[string][]e2e.EtcdProcess{
			"leader": {members[leader]}, "follower": {members[follower]}, "all": members,
		}
		// Some faults are shorter than the timeouts of requests and elections, and some longer.
		duration := time.Duration(300+random.Intn(2200)) * time.Millisecond
		t.Logf("fault: %s %s for %s", fault.name, fault.target, duration)
		var group errgroup.Group
		for _, member := range targets[fault.target] {
			group.Go(func() error { return fault.inject(t.Context(), member, duration) })
		}
		if err := group.Wait(); err != nil {
			return err
		}
	}
	_, err := waitForProgress(t.Context(), cluster)
	return err
}

func kill(ctx context.Context, member e2e.EtcdProcess, duration time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	if err := errors.Join(member.Kill(), member.Wait(ctx)); err != nil {
		return err
	}
	time.Sleep(duration)
	return member.Start(ctx)
}

func pause(_ context.Context, member e2e.EtcdProcess, duration time.Duration) error {
	if err := member.Pause(); err != nil {
		return err
	}
	time.Sleep(duration)
	return member.Resume()
}

// waitForProgress waits until all members have applied new writes, and returns the leader's index.
func waitForProgress(ctx context.Context, cluster *e2e.EtcdProcessCluster) (int, error) {
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	endpoints := cluster.EndpointsGRPC()
	client, err := clientv3.New(clientv3.Config{Endpoints: endpoints, Logger: zap.NewNop()})
	if err != nil {
		return 0, err
	}
	defer client.Close()
	revisions := make([]int64, len(endpoints))
	for goal := int64(0); ; time.Sleep(250 * time.Millisecond) {
		leader := -1
		for i, endpoint := range endpoints {
			status, err := client.Status(ctx, endpoint)
			if err != nil {
				return 0, fmt.Errorf("the revisions %v did not reach %d: %s: %w",
					revisions, goal, endpoint, err)
			}
			revisions[i] = status.Header.Revision
			if status.Leader == status.Header.MemberId {
				leader = i
			}
		}
		if goal == 0 {
			goal = slices.Max(revisions) + revisionsBetweenFaults
		}
		if leader >= 0 && slices.Min(revisions) >= goal {
			return leader, nil
		}
	}
}
