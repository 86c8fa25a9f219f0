package main

import (
	"context"
	"errors"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"rusd/tests/harness"
)

func TestThreadsFollowTheWorkOnALargeHost(t *testing.T) {
	if harness.SelfCheck() {
		t.Skip("etcd has no named threads")
	}
	s, err := startWithCPUs(harness.SubjectBin(), t.TempDir(), 192, "--memory-limit=1GiB", "--reader-threads=3")
	if errors.Is(err, errFewCPUs) {
		t.Skip(err)
	}
	harness.Check(t, err)
	defer s.Close()
	threads := func(prefix string) (count int) {
		for thread := range threadTimes(s.Pid()) {
			if strings.HasPrefix(thread[0], prefix) {
				count++
			}
		}
		return count
	}
	grpcIdle := threads("grpc")
	if grpcIdle > 4 || threads("shared") > 96 || threads("history") > 1 {
		t.Errorf("an idle member has these threads: %v", threadTimes(s.Pid()))
	}
	const puts = 200
	harness.Check(t, hostLoad{count: puts, send: func(ctx context.Context, conn *grpc.ClientConn, n int) error {
		_, err := pb.NewKVClient(conn).Put(ctx, &pb.PutRequest{Key: key(n % 50), Value: value(15_000)}, grpc.WaitForReady(true))
		return err
	}}.run(s.Addr))
	conn := harness.Need(harness.Dial(s.Addr))(t)
	defer conn.Close()
	harness.Check(t, replayFrom(t.Context(), conn, 2, puts))
	if threads("grpc") <= grpcIdle || threads("history") < 2 || threads("reader") != 3 {
		t.Errorf("a member under load has these threads: %v", threadTimes(s.Pid()))
	}
	conn.Close()
	harness.Check(t, s.Terminate(harness.Patience))
}
