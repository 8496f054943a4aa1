package robustness

import (
	"bytes"
	"encoding/binary"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/server/v3/storage/datadir"
	"go.etcd.io/etcd/server/v3/storage/wal"
	"go.etcd.io/etcd/tests/v3/framework/e2e"
	"go.etcd.io/etcd/tests/v3/robustness/model"
	"go.etcd.io/etcd/tests/v3/robustness/report"
	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// These numbers and the offsets below are from docs/internals/formats.md.
const (
	blockBytes         = 4096
	sectorBytes        = 512
	frameBytes         = 20
	headBytes          = 104
	rowBytes           = 24
	commandHeaderBytes = 32
	commandEntry       = 1
)

// The field of etcd's InternalRaftRequest for each kind of command that the model knows.
var requestFields = map[byte]protoreflect.Name{
	1: "put", 2: "delete_range", 3: "txn", 4: "compaction", 8: "lease_grant", 9: "lease_revoke",
}

var little = binary.LittleEndian

// persistedRequests returns the writes in the logs of the stopped members, from which the
// validators compute the expected events. It converts the logs to etcd's format, so that etcd's
// code merges and interprets them.
func persistedRequests(t *testing.T, cluster *e2e.EtcdProcessCluster) []model.EtcdRequest {
	var folders []string
	for _, member := range cluster.Procs {
		folder := t.TempDir()
		converted, err := wal.Create(zap.NewNop(), datadir.ToWALDir(folder), nil)
		require.NoError(t, err)
		converted.SetUnsafeNoFsync()
		for _, batch := range readBatches(t, member.Config().DataDirPath) {
			state := &raftpb.HardState{Commit: new(little.Uint64(batch[64:]))}
			require.NoError(t, converted.Save(state, convertBatch(batch)))
		}
		require.NoError(t, converted.Close())
		folders = append(folders, folder)
	}
	requests, err := report.PersistedRequests(zap.NewNop(), folders)
	require.NoError(t, err)
	return requests
}

// readBatches returns the batches of a log that was never cut, without the frames of their sectors.
func readBatches(t *testing.T, dataDir string) (batches [][]byte) {
	segments, err := filepath.Glob(filepath.Join(dataDir, "member", "*.wal"))
	require.NoError(t, err)
	for _, segment := range segments {
		file, err := os.ReadFile(segment)
		require.NoError(t, err)
		rest := file[blockBytes:]
		for len(rest) > 0 && bytes.HasPrefix(rest[frameBytes:], []byte("RKVBATCH")) {
			length := little.Uint32(rest[frameBytes+92:]) * sectorBytes
			var batch []byte
			for sector := range slices.Chunk(rest[:length], sectorBytes) {
				batch = append(batch, sector[frameBytes:]...)
			}
			batches, rest = append(batches, batch), rest[length:]
			require.EqualValues(t, len(batches), little.Uint64(batch[16:]),
				"%s lacks a batch; the test must end before the log is cut", segment)
		}
	}
	require.NotEmpty(t, batches, "%s has no log of Raft-KV", dataDir)
	return batches
}

// convertBatch returns the batch's entries. Those that the model does not know are empty.
func convertBatch(batch []byte) (entries []*raftpb.Entry) {
	index, tableEnd := little.Uint64(batch[72:]), headBytes+little.Uint32(batch[88:])*rowBytes
	payloads := bytes.NewBuffer(batch[tableEnd:])
	for row := range slices.Chunk(batch[headBytes:tableEnd], rowBytes) {
		entry := &raftpb.Entry{Term: new(little.Uint64(row)), Index: new(index)}
		if payload := payloads.Next(int(little.Uint32(row[16:]))); row[20] == commandEntry {
			entry.Data = convertCommand(payload)
		}
		entries = append(entries, entry)
		index++
	}
	return entries
}

func convertCommand(command []byte) []byte {
	name, isKnown := requestFields[command[1]]
	if !isKnown {
		return nil
	}
	fields := new(etcdserverpb.InternalRaftRequest).ProtoReflect().Descriptor().Fields()
	tag := protowire.AppendTag(nil, fields.ByName(name).Number(), protowire.BytesType)
	return protowire.AppendBytes(tag, command[max(commandHeaderBytes, little.Uint16(command[2:])):])
}
