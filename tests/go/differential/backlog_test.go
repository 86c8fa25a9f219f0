package differential

import (
	"context"
	"fmt"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"rusd/tests/harness"
)

func startAlone(t *testing.T, flags ...string) (context.Context, *harness.Server, *clientv3.Client) {
	if harness.SelfCheck() {
		t.Skip("etcd's headers run ahead of a backlog")
	}
	t.Parallel()
	member := harness.Need(harness.Start(harness.Options{Bin: harness.SubjectBin(), Flags: append(flags, "--unsafe-no-fsync")}))(t)
	t.Cleanup(member.Close)
	ctx, cancel := context.WithTimeout(t.Context(), 4*harness.Patience)
	t.Cleanup(cancel)
	return ctx, member, harness.Connect(t, member, "").Client
}

func TestABacklogHasNoEarlyHeaderAndOneFramePerMessage_W13_P09(t *testing.T) {
	t.Parallel()
	// With the limit, the delete is too large for the hub. Its stream reads it from history, in parts.
	for name, flags := range map[string][]string{"whole": nil, "in parts": {"--memory-limit=160MiB"}} {
		t.Run(name, func(t *testing.T) {
			ctx, member, client := startAlone(t, flags...)
			backlog := harness.WriteBacklog(t, ctx, client.ActiveConnection())
			backlog.CheckHeaders(client.ActiveConnection())
			backlog.CheckHeaders(harness.Need(harness.DialGateway(member.ClientURL, nil))(t))
			backlog.CheckFrames(member)
		})
	}
}

// etcd's integration tests expect the store's revision in each header of such a replay.
func TestManySmallRevisionsComeInOneResponse_W12(t *testing.T) {
	ctx, _, client := startAlone(t)
	const puts = 1001
	for i := range puts {
		harness.Need(pb.NewKVClient(client.ActiveConnection()).Put(ctx, &pb.PutRequest{Key: []byte("k"), Value: fmt.Append(nil, i)}))(t)
	}
	if got := <-client.Watch(ctx, "k", clientv3.WithRev(1)); len(got.Events) != puts || got.Header.Revision != puts+1 {
		t.Fatalf("%d events, header %v, error %v", len(got.Events), got.Header, got.Err())
	}
}
