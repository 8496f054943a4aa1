// Command peer is a real etcd and its tools, in one program: what the
// tests compare Raft-KV with. The tests build it themselves, on demand.
package main

import (
	"fmt"
	"os"

	"github.com/spf13/cobra"
	bbolt "go.etcd.io/bbolt/cmd/bbolt/command"
	"go.etcd.io/etcd/etcdctl/v3/ctlv3"
	"go.etcd.io/etcd/etcdutl/v3/etcdutl"
	"go.etcd.io/etcd/server/v3/etcdmain"
)

func main() {
	if len(os.Args) < 2 {
		usage()
	}
	// All programs read their arguments from the process's own.
	program := os.Args[1]
	os.Args = append([]string{program}, os.Args[2:]...)
	switch program {
	case "etcd":
		etcdmain.Main(os.Args)
	case "etcdctl":
		ctlv3.MustStart()
	case "etcdutl":
		// etcdutl's own root command is in its main package, which cannot be imported.
		root := &cobra.Command{Use: program}
		root.PersistentFlags().StringVarP(&etcdutl.OutputFormat, "write-out", "w", "simple", "output format")
		root.AddCommand(etcdutl.NewSnapshotCommand(), etcdutl.NewHashKVCommand())
		execute(root)
	case "bbolt":
		execute(bbolt.NewRootCommand())
	default:
		usage()
	}
}

func execute(root *cobra.Command) {
	if root.Execute() != nil {
		os.Exit(1)
	}
}

func usage() {
	fmt.Fprintln(os.Stderr, "usage: peer etcd|etcdctl|etcdutl|bbolt [arguments]")
	os.Exit(2)
}
