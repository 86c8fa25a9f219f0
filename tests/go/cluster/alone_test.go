package cluster

import (
	"context"
	"errors"
	"fmt"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/metadata"

	"rusd/tests/harness"
)

const hasLeader = "hasleader"

// TestBeside_G04_C05_P11_M02 asks the last of three members that run, which
// cannot have a leader.
func TestBeside_G04_C05_P11_M02(t *testing.T) {
	t.Parallel()
	sides := pair(t, quick)
	streams := map[*side]pb.Watch_WatchClient{}
	for _, s := range sides {
		grant(1, 7)(s)
		put(1)(s)
		ctx, cancel := context.WithTimeout(metadata.AppendToOutgoingContext(t.Context(), hasLeader, "true"), 2*callTimeout)
		defer cancel()
		stream, err := pb.NewWatchClient(s.Members[0].Conn).Watch(ctx)
		if err != nil {
			t.Fatal(err)
		}
		streams[s] = stream
	}
	for i, said := range each(sides, func(s *side) string {
		s.Members[1].Kill()
		s.Members[2].Kill()
		return fmt.Sprint(harness.Until(harness.Patience, func() error {
			own, err := s.Members[0].Status()
			if err == nil && own.Leader != 0 {
				err = errors.New("it still knows a leader")
			}
			return err
		}))
	}) {
		if said != "<nil>" {
			t.Fatalf("%s: %s", sides[i].label, said)
		}
	}
	compareAtOnce(t, sides, []row{
		{"G-04 a stream that was open", func(s *side) string { return s.answer(streams[s].Recv()) }},
		{"G-04 write", put(1, hasLeader, "true")},
		{"G-04 read locally", read(1, true, hasLeader, "true")},
		{"G-04 list locally", list(1, false, hasLeader, "true")},
		{"G-04 another value", read(1, true, hasLeader, "yes")},
		{"G-13 write", put(1)},
		{"G-13 read", read(1, false)},
		{"G-13 read locally", read(1, true)},
		{"C-05 list", list(1, true)},
		{"C-05 list locally", list(1, false)},
		{"C-02 add a voter", add(1, false, nowhere(1))},
		{"C-02 add a learner", add(1, true, nowhere(1))},
		{"C-02 remove the one left", remove(1, 1)},
		{"C-02 remove one that is down", remove(1, 2)},
		{"C-04 update one that is down", update(1, 2, nowhere(1))},
		{"C-06 promote one that is down", promote(1, 2)},
		{"M-06 hand over to one that is down", moveLeader(1, 2)},
		{"M-06 hand over to an unknown member", moveLeader(1, nobody)},
		{"L-05 grant", grant(1, 9)},
		{"L-05 keep alive", keepAlive(1, 7)},
		{"L-05 time to live", timeToLive(1, 7)},
		{"M-02 status", state(1)},
		{"P-10 versions", client(1, "/version")},
		{"P-10 versions on the peer port", peer(1, "/version")},
		{"members on the peer port", peer(1, "/members")},
		{"P-11 health", client(1, "/health")},
		{"P-11 health of the member alone", client(1, "/health?serializable=true")},
		{"P-12 liveness", client(1, "/livez?verbose")},
		{"P-12 readiness", client(1, "/readyz?verbose")},
	})
}
