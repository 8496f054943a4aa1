// Package suites imports etcd's test suites, so that `go mod tidy` keeps their dependencies.
package suites

import (
	_ "go.etcd.io/etcd/tests/v3/common"
	_ "go.etcd.io/etcd/tests/v3/e2e"
)
