// Package robustness runs the clients and validators of etcd's robustness tests against Raft-KV.
// It replaces their faults, most of which need etcd's failpoints, and their reader of etcd's log.
//
//go:debug randseednop=0
package robustness

import (
	"context"
	"math/rand"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/tests/v3/framework/e2e"
	"go.etcd.io/etcd/tests/v3/robustness/client"
	"go.etcd.io/etcd/tests/v3/robustness/identity"
	"go.etcd.io/etcd/tests/v3/robustness/report"
	"go.etcd.io/etcd/tests/v3/robustness/traffic"
	"go.etcd.io/etcd/tests/v3/robustness/validate"
	"go.uber.org/zap/zaptest"
)

const (
	checkerTimeout = 3 * time.Minute
	waitTimeout    = time.Minute
)

func TestMain(m *testing.M) {
	e2e.InitFlags()
	// Each write with an unknown outcome multiplies the checker's work. With etcd's 200 ms, a busy
	// machine has many of them even without a fault.
	traffic.RequestTimeout = time.Second
	m.Run()
}

func TestPuts(t *testing.T)                   { check(t, traffic.EtcdPut, 3) }
func TestPutsAtFiveMembers(t *testing.T)      { check(t, traffic.EtcdPut, 5) }
func TestDeletesAndLeases(t *testing.T)       { check(t, traffic.EtcdPutDeleteLease, 3) }
func TestKubernetesUpdates(t *testing.T)      { check(t, traffic.Kubernetes, 3) }
func TestKubernetesCreateDelete(t *testing.T) { check(t, traffic.KubernetesCreateDelete, 3) }

// check records and validates one history. A failure saves it with the members' data.
func check(t *testing.T, load traffic.Traffic, members int) {
	seed, err := strconv.ParseUint(os.Getenv("RAFT_KV_SEED"), 10, 64)
	require.NoError(t, err, "RAFT_KV_SEED must be a number")
	for _, letter := range t.Name() {
		seed = seed*31 + uint64(letter)
	}
	// etcd's clients use the global generator.
	rand.Seed(int64(seed))
	cluster, err := e2e.NewEtcdProcessCluster(t.Context(), t, e2e.WithClusterSize(members),
		e2e.WithWatchProcessNotifyInterval(100*time.Millisecond))
	require.NoError(t, err)
	defer cluster.Close()
	defer cluster.Kill()

	logger := zaptest.NewLogger(t)
	saved, err := report.NewTestReport(logger, filepath.Join(os.Getenv("RESULTS_DIR"), t.Name()),
		report.ServerDataPaths(cluster), nil)
	require.NoError(t, err)
	defer func() { assert.NoError(t, saved.Finalize(t.Failed(), false)) }()

	reports := record(t, cluster, load, rand.New(rand.NewSource(int64(seed))))
	saved.SetClientReports(reports)
	assert.NoError(t, client.CheckEndOfTestHashKV(t.Context(), cluster))
	require.NoError(t, cluster.ConcurrentStop())

	config := validate.Config{ExpectRevisionUnique: load.ExpectUniqueRevision()}
	persisted := persistedRequests(t, cluster)
	result := validate.ValidateAndReturnVisualize(logger, config, reports, persisted, checkerTimeout)
	require.NoError(t, result.Error())
	// Error reports a timeout, but accepts a validation that was skipped.
	require.Equal(t, validate.Success, result.Linearization.Status)
	require.Equal(t, validate.Success, result.Watch.Status)
	require.Equal(t, validate.Success, result.Serializable.Status)

	requests, events := 0, 0
	for _, one := range reports {
		requests += len(one.KeyValue)
		events += one.WatchEventCount()
	}
	t.Logf("validated %d requests and %d events", requests, events)
}

// record runs clients and watchers at all members during the faults, and returns their histories.
func record(
	t *testing.T, cluster *e2e.EtcdProcessCluster, load traffic.Traffic, random *rand.Rand,
) []report.ClientReport {
	ctx, logger := t.Context(), zaptest.NewLogger(t)
	start, ids := time.Now(), identity.NewIDProvider()
	clients, watchers := client.NewSet(ids, start), client.NewSet(ids, start)
	defer clients.Close()
	defer watchers.Close()

	injected := make(chan report.FailpointInjection, 1)
	go func() {
		assert.NoError(t, injectFaults(t, cluster, random))
		injected <- report.FailpointInjection{End: time.Since(start)}
	}()
	lastRevision, watched := make(chan int64, 1), make(chan error, 1)
	go func() {
		// etcd's watchers would reopen their watches in a busy loop after a cancellation.
		ctx := context.WithoutCancel(ctx)
		watched <- client.CollectClusterWatchEvents(ctx, client.CollectClusterWatchEventsParam{
			Lg:              logger,
			Endpoints:       cluster.EndpointsGRPC(),
			MaxRevisionChan: lastRevision,
			ClientSet:       watchers,
		})
	}()

	rates := traffic.KeyValueMedium
	// injectFaults waits for a number of revisions instead, which a slow machine reaches too.
	rates.MinimalQPS = 0
	// Bursts after a fault would lengthen the history, and so its check.
	rates.BurstableQPS = 100
	profile := traffic.Profile{
		KeyValue: &rates,
		Watch:    &traffic.WatchDefault,
		// After a failed write, a Kubernetes client writes again only once it has listed all pages.
		// That must fit between two compactions, also on a busy machine.
		Compaction: &traffic.Compaction{Period: time.Second},
	}
	reports := traffic.SimulateTraffic(ctx, t, logger, cluster, profile, load, injected, clients)
	lastRevision <- report.OperationsMaxRevision(reports)
	select {
	case err := <-watched:
		assert.NoError(t, err)
	case <-time.After(waitTimeout):
		t.Fatal("the watcher of a member did not receive the last revision")
	}
	return slices.Concat(reports, watchers.Reports())
}
