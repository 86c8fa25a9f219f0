package ctl

import (
	"encoding/json"
	"fmt"
	"os/exec"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"rusd/tests/harness"
)

// childSize is a row of `rusdctl usage -w json` and `rusdutl usage -w json`.
type childSize struct {
	Prefix       string
	Keys, Bytes  int
	HistoryBytes int `json:"history_bytes"`
}

// output runs a program, and returns what it printed if it exited with the status.
func output(status int, program string, args ...string) (string, error) {
	cmd := exec.Command(program, args...)
	cmd.Env = append(harness.CleanEnv(), "ETCDCTL_DIAL_TIMEOUT=1m", "ETCDCTL_COMMAND_TIMEOUT=1m")
	printed, err := cmd.CombinedOutput()
	if cmd.ProcessState.ExitCode() != status {
		return "", fmt.Errorf("%v: want status %d, got %v:\n%s", args, status, err, printed)
	}
	return string(printed), nil
}

// TestUsageAndTop runs the commands on a mixed cluster, and on a snapshot that its etcd member wrote.
func TestUsageAndTop(t *testing.T) {
	needRusdctl(t)
	cluster := harness.Need(harness.StartCluster([]harness.Options{
		{Bin: harness.EtcdBin()}, {Bin: harness.SubjectBin()}, {Bin: harness.SubjectBin()},
	}))(t)
	defer cluster.Close()
	etcd, second, third := cluster.Members[0], cluster.Members[1], cluster.Members[2]
	put := func(m *harness.Member, key string, size int) error {
		_, err := pb.NewKVClient(m.Conn).Put(t.Context(), &pb.PutRequest{Key: []byte(key), Value: make([]byte, size)})
		return err
	}
	const odd = "/app/\x1b[2J/"
	for key, size := range map[string]int{"/app/big/1": 9000, "/app/big/2/x": 9000, odd + "k": 900, "/app/key": 90} {
		harness.Check(t, harness.Until(harness.Patience, func() error { return put(second, key, size) }))
	}
	harness.Check(t, etcd.CatchUp(second))
	run := func(status int, program string, args ...string) string {
		t.Helper()
		return harness.Need(output(status, program, args...))(t)
	}
	ctl, endpoints := harness.RusdctlBin(), "--endpoints="+etcd.Addr+","+second.Addr

	var live, saved []childSize
	harness.Check(t, json.Unmarshal([]byte(run(0, ctl, "usage", "/app/", endpoints, "-w=json")), &live))
	keys := map[string]int{}
	for _, child := range live {
		keys[child.Prefix] = child.Keys
	}
	if want := map[string]int{"/app/big/": 2, odd: 1, "/app/key": 1}; !reflect.DeepEqual(keys, want) {
		t.Fatalf("want %v, got %+v", want, live)
	}
	file := filepath.Join(t.TempDir(), "etcd.db")
	run(0, harness.EtcdctlBin(), "--endpoints="+etcd.Addr, "snapshot", "save", file)
	harness.Check(t, json.Unmarshal([]byte(run(0, harness.RusdutlBin(), "usage", file, "/app/", "-w=json")), &saved))
	if !reflect.DeepEqual(live, saved) {
		t.Fatalf("the member has %+v, and etcd's snapshot %+v", live, saved)
	}
	table := run(0, ctl, "usage", endpoints, "--limit=2")
	if table != run(0, harness.RusdutlBin(), "usage", file, "--limit=2") || strings.Contains(table, "\x1b") ||
		!strings.Contains(table, "(1 more") || !strings.Contains(table, "total /app/\n") {
		t.Fatalf("unexpected table:\n%q", table)
	}
	restored := filepath.Join(t.TempDir(), "data")
	run(0, harness.RusdutlBin(), "snapshot", "restore", file, "--data-dir="+restored, "--bump-revision=9", "--mark-compacted")
	if table := run(0, harness.RusdutlBin(), "usage", restored); !strings.Contains(table, "total /app/\n") {
		t.Fatalf("the record of the bump counts as a key:\n%q", table)
	}
	if refusal := run(2, ctl, "usage", "--endpoints="+etcd.Addr); !strings.Contains(refusal, "rusdutl usage") {
		t.Fatal(refusal)
	}

	// The third member is not among the endpoints. Each attempt writes again, because rates cover only the last seconds.
	harness.Check(t, harness.Until(harness.Patience, func() error {
		if err := put(third, "/app/big/third", 1); err != nil {
			return err
		}
		sample, err := output(1, ctl, "top", endpoints)
		for _, want := range []string{"/app/big/third", `/app/\u001b[2J/`, "address 127.0.0.1", "it runs etcd"} {
			if err == nil && !strings.Contains(sample, want) {
				err = fmt.Errorf("want %q in:\n%s", want, sample)
			}
		}
		return err
	}))
}
