package main

import (
	"bufio"
	"context"
	"crypto/rand"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"rusd/tests/harness"
)

// rollbackLoad is a prefix in which every tenth key is deleted, changed or created after the target revision.
type rollbackLoad struct {
	keys, valueBytes int
	tool, parent     string
}

func rollbacks(args []string) error {
	var l rollbackLoad
	fs := flag.NewFlagSet("rollback", flag.ExitOnError)
	fs.IntVar(&l.keys, "keys", 100_000, "keys of the prefix; a tenth of them differ")
	fs.IntVar(&l.valueBytes, "value", 1024, "random bytes of a value")
	fs.StringVar(&l.tool, "rusdctl", harness.RusdctlBin(), "the tool")
	fs.StringVar(&l.parent, "dir", "", "where the servers keep their data")
	only := fs.String("only", "", "regular expression of the rows to measure")
	fs.Parse(args)
	fmt.Printf("%s. One member, %d keys of %d bytes.\n\n", machine(), l.keys, l.valueBytes)
	fmt.Println("| server, source | changes | plan, s | write and compare, s | tool CPU, s | tool peak RSS, MB | server CPU, s |")
	fmt.Println("|---|---:|---:|---:|---:|---:|---:|")
	for _, row := range []struct {
		name, bin string
		archives  bool
	}{{"etcd, history", harness.EtcdBin(), false}, {"rusd, history", harness.SubjectBin(), false}, {"rusd, backup", harness.SubjectBin(), true}} {
		if !selects(*only, row.name) {
			continue
		}
		cells, err := l.run(row.bin, row.archives)
		if err != nil {
			return fmt.Errorf("%s: %w", row.name, err)
		}
		fmt.Printf("| %s | %s |\n", row.name, cells)
	}
	return nil
}

func (l rollbackLoad) key(n int) []byte { return fmt.Appendf(nil, "/tenant/%04d/%08d", n/100, n) }

func (l rollbackLoad) put(key []byte) *pb.RequestOp {
	value := make([]byte, l.valueBytes)
	rand.Read(value)
	return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: key, Value: value}}}
}

func (l rollbackLoad) mistake(n int) *pb.RequestOp {
	switch key := l.key(10 * n); n % 3 {
	case 0:
		return l.put(key)
	case 1:
		return l.put(append(key, "-new"...))
	default:
		return &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: key}}}
	}
}

// write returns the last revision.
func (l rollbackLoad) write(kv pb.KVClient, count int, op func(int) *pb.RequestOp) (revision int64, err error) {
	var ops []*pb.RequestOp
	for n := range count {
		if ops = append(ops, op(n)); len(ops) == 128 || len(ops)*l.valueBytes > 500_000 || n == count-1 {
			response, err := kv.Txn(context.Background(), &pb.TxnRequest{Success: ops})
			if err != nil {
				return 0, err
			}
			revision, ops = response.Header.Revision, nil
		}
	}
	return revision, nil
}

func (l rollbackLoad) run(bin string, archives bool) (string, error) {
	dir, err := os.MkdirTemp(l.parent, "rusd-rollback-")
	if err != nil {
		return "", err
	}
	defer os.RemoveAll(dir)
	flags, args := []string{"--quota-backend-bytes=8589934592"}, []string{"--save=" + dir + "/plan"}
	if url := "file://" + harness.Must(filepath.Abs(dir)) + "/archive"; archives {
		flags, args = append(flags, "--backup-url="+url), append(args, "--from="+url)
	}
	srv, err := harness.Start(harness.Options{Bin: bin, Dir: dir, Flags: flags})
	if err != nil {
		return "", err
	}
	defer srv.Close()
	conn, err := harness.Dial(srv.Addr)
	if err != nil {
		return "", err
	}
	defer conn.Close()
	revision, err := l.write(pb.NewKVClient(conn), l.keys, func(n int) *pb.RequestOp { return l.put(l.key(n)) })
	if err == nil && archives {
		now := exec.Command(l.tool, "backup", "now", "--endpoints="+srv.Addr, "--command-timeout=10m")
		now.Env, now.Stderr = harness.CleanEnv(), os.Stderr
		err = now.Run()
	}
	if err == nil {
		_, err = l.write(pb.NewKVClient(conn), l.keys/10, l.mistake)
	}
	if err != nil {
		return "", err
	}
	return l.measure(srv, append(args, fmt.Sprint("--to-revision=", revision)))
}

// The tool prints the command that undoes just before its first write.
func (l rollbackLoad) measure(srv *harness.Server, args []string) (string, error) {
	var output, log strings.Builder
	cmd := exec.Command(l.tool, append([]string{"rollback", "/tenant/", "--yes", "-wjson", "--endpoints=" + srv.Addr}, args...)...)
	cmd.Env, cmd.Stdout = harness.CleanEnv(), &output
	lines := bufio.NewScanner(harness.Must(cmd.StderrPipe()))
	before, started, planned := harness.Must(harness.CPU(srv.Pid())), time.Now(), time.Time{}
	if err := cmd.Start(); err != nil {
		return "", err
	}
	// The peak in the child's rusage can be that of this process.
	var peakBytes int64
	sampled := async(func() error {
		for ; ; time.Sleep(20 * time.Millisecond) {
			_, peak, err := harness.RSS(cmd.Process.Pid)
			if err != nil {
				return nil
			}
			peakBytes = max(peakBytes, peak)
		}
	})
	for lines.Scan() {
		if fmt.Fprintln(&log, lines.Text()); strings.HasPrefix(lines.Text(), "To undo") {
			planned = time.Now()
		}
	}
	var report struct{ Comparison struct{ Applied int } }
	writing := time.Since(planned)
	if err := first(cmd.Wait(), <-sampled, json.Unmarshal([]byte(output.String()), &report)); err != nil {
		return "", fmt.Errorf("%w: %s", err, &log)
	}
	if report.Comparison.Applied != l.keys/10 || planned.IsZero() {
		return "", fmt.Errorf("%d changes are in place, not %d: %s", report.Comparison.Applied, l.keys/10, &log)
	}
	tool, server := cmd.ProcessState.UserTime()+cmd.ProcessState.SystemTime(), harness.Must(harness.CPU(srv.Pid()))-before
	return fmt.Sprintf("%d | %.1f | %.1f | %.1f | %.0f | %.1f", report.Comparison.Applied,
		planned.Sub(started).Seconds(), writing.Seconds(), tool.Seconds(), float64(peakBytes)/1e6, server.Seconds()), nil
}
