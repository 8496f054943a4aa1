// Package member starts a server process in the place of the etcd that Kubernetes' storage tests
// embed. It has the part of `embed.Etcd` that their package `testserver` uses.
package member

import (
	"flag"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/server/v3/embed"
)

const timeout = time.Minute

var (
	binDir = flag.String("bin-dir", "", "the folder that has the server under the name etcd")
	// Matches the counters of calls that use the store.
	storeCalls = regexp.MustCompile(
		`(?m)^grpc_server_started_total\{.*"etcdserverpb\.(?:KV|Watch|Lease)".*\} (\d+)$`)
)

// Member is the only member of a cluster.
type Member struct {
	// Server is the member itself.
	Server *Member

	t       testing.TB
	process *exec.Cmd
	url     string
	client  http.Client
}

// Start starts a member, and returns once it is healthy.
func Start(t testing.TB, config *embed.Config) (*Member, error) {
	tls, err := config.ClientTLSInfo.ClientConfig()
	if err != nil {
		return nil, err
	}
	if tls.GetClientCertificate != nil {
		// Loads the certificate now, because a test removes its files before Close.
		certificate, err := tls.GetClientCertificate(nil)
		if err != nil {
			return nil, err
		}
		tls.Certificates, tls.GetClientCertificate = append(tls.Certificates, *certificate), nil
	}
	transport := &http.Transport{TLSClientConfig: tls, DisableKeepAlives: true}
	m := &Member{
		t:       t,
		process: exec.Command(filepath.Join(*binDir, "etcd"), flags(config)...),
		url:     config.AdvertiseClientUrls[0].String(),
		client:  http.Client{Transport: transport, Timeout: timeout},
	}
	m.Server = m
	m.process.Stderr = os.Stderr
	if err := m.process.Start(); err != nil {
		return nil, err
	}
	for start := time.Now(); time.Since(start) < timeout; time.Sleep(20 * time.Millisecond) {
		if _, err = m.get("/health"); err == nil {
			return m, nil
		}
	}
	m.Stop()
	return nil, fmt.Errorf("the member did not become healthy: %w", err)
}

// Close prints the number of calls that Raft-KV has counted, for main.py, and stops the member.
func (m *Member) Close() {
	defer m.Stop()
	metrics, err := m.get("/metrics")
	if err != nil {
		m.t.Errorf("the member did not survive the test: %v", err)
	}
	calls := 0
	for _, match := range storeCalls.FindAllStringSubmatch(metrics, -1) {
		count, _ := strconv.Atoi(match[1])
		calls += count
	}
	if strings.Contains(metrics, "\nraftkv_") {
		m.t.Logf("Raft-KV received %d calls", calls)
	}
}

// Stop kills the process.
func (m *Member) Stop() {
	_ = m.process.Process.Kill()
	_ = m.process.Wait()
}

// ReadyNotify returns a closed channel, because Start has waited.
func (m *Member) ReadyNotify() <-chan error { return closed() }

// Err returns a closed channel, because Close reports an early exit.
func (m *Member) Err() <-chan error { return closed() }

// Cluster returns the member itself.
func (m *Member) Cluster() *Member { return m }

// ClientURLs returns the member's only client URL.
func (m *Member) ClientURLs() []string { return []string{m.url} }

// flags converts the settings that the tests change.
func flags(config *embed.Config) []string {
	flags := []string{
		"--log-level=error",
		"--name=" + config.Name,
		"--data-dir=" + config.Dir,
		"--listen-client-urls=" + config.ListenClientUrls[0].String(),
		"--advertise-client-urls=" + config.AdvertiseClientUrls[0].String(),
		"--listen-peer-urls=" + config.ListenPeerUrls[0].String(),
		"--initial-advertise-peer-urls=" + config.AdvertisePeerUrls[0].String(),
		"--initial-cluster=" + config.InitialCluster,
		fmt.Sprint("--quota-backend-bytes=", config.QuotaBackendBytes),
	}
	if interval := config.WatchProgressNotifyInterval; interval != 0 {
		flags = append(flags, "--watch-progress-notify-interval="+interval.String())
	}
	if tls := config.ClientTLSInfo; !tls.Empty() {
		flags = append(flags, "--cert-file="+tls.CertFile, "--key-file="+tls.KeyFile,
			"--trusted-ca-file="+tls.TrustedCAFile)
	}
	return flags
}

func (m *Member) get(path string) (string, error) {
	response, err := m.client.Get(m.url + path)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return "", fmt.Errorf("%s has the status %s", path, response.Status)
	}
	body, err := io.ReadAll(response.Body)
	return string(body), err
}

func closed() <-chan error {
	channel := make(chan error)
	close(channel)
	return channel
}
