package cluster

import (
	"errors"
	"fmt"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"rusd/tests/harness"
)

// TestBeside_C01_C02_C03_C04_C05_C06 takes a cluster of etcd and one of rusd
// through the same changes of the membership, from three members up to four
// and down to one.
func TestBeside_C01_C02_C03_C04_C05_C06(t *testing.T) {
	t.Parallel()
	sides := pair(t, stableLeader)
	both := func(f func(*side) error) {
		t.Helper()
		for i, text := range each(sides, func(s *side) string { return fmt.Sprint(f(s)) }) {
			if text != "<nil>" {
				t.Fatalf("%s: %s", sides[i].label, text)
			}
		}
	}

	compare(t, sides, []row{
		{"M-02 status of the leader", state(1)},
		{"M-02 status of a follower", state(2)},
		{"C-05 list, asked of a follower", list(2, true)},
		{"C-05 list, answered locally", list(2, false)},
		{"C-01 add what is no URL", add(1, false, "m4")},
		{"C-01 add without a scheme", add(1, false, "127.0.0.1:1")},
		{"C-01 add without a port", add(1, false, "http://127.0.0.1")},
		{"C-01 add with a path", add(1, false, "http://127.0.0.1:1/path")},
		{"C-01 add with another scheme", add(1, false, "ftp://127.0.0.1:1")},
		{"C-01 add without URLs", add(1, false)},
		{"C-04 update an unknown member", update(1, nobody, nowhere(1))},
		{"C-04 update to a taken URL", func(s *side) string { return update(1, 3, s.Members[1].PeerURL)(s) }},
		{"C-04 update to what it has", func(s *side) string { return update(2, 3, s.Members[2].PeerURL)(s) }},
		{"C-06 promote an unknown member", promote(1, nobody)},
		{"C-06 promote an unknown member, asked of a follower", promote(2, nobody)},
		{"C-06 promote a voter", promote(1, 3)},
		{"C-06 promote a voter, asked of a follower", promote(2, 3)},
		{"C-02 remove an unknown member", remove(1, nobody)},
		{"M-06 hand over to an unknown member", moveLeader(1, nobody)},
		{"M-06 hand over to nobody", func(s *side) string {
			return ask(s, s.maintenance(1).MoveLeader, &pb.MoveLeaderRequest{})
		}},
		{"M-06 hand over to the leader itself", moveLeader(1, 1)},
		{"M-06 hand over, asked of a follower", moveLeader(2, 3)},
		{"M-06 hand over to an unknown member, asked of a follower", moveLeader(2, nobody)},
		{"L-06 grant at a follower", grant(2, 7)},
		{"L-06 grant an id in use at a follower", grant(3, 7)},
		{"L-05 keep alive at a follower", keepAlive(2, 7)},
		{"L-05 keep an unknown lease alive at a follower", keepAlive(2, 8)},
		{"L-05 time to live at a follower", timeToLive(2, 7)},
		{"L-05 time to live of an unknown lease at a follower", timeToLive(2, 8)},
		{"L-03 revoke an unknown lease at a follower", revoke(2, 8)},
		{"G-04 with a leader", put(2, hasLeader, "true")},
		{"P-11 health of the leader", client(1, "/health")},
		{"P-11 health of a follower", client(2, "/health")},
		{"P-12 readiness of a follower", client(2, "/readyz?verbose")},
		{"P-10 versions", client(2, "/version")},
		{"P-10 versions on the peer port", peer(2, "/version")},
		{"members on the peer port", peer(2, "/members")},
		{"the cluster's id on the peer port", named(2, "/members", "/version", "/downgrade/enabled", "/raft", "/")},
		{"P-16 members on the client port", client(2, "/members")},
		{"promotion by GET on the peer port", peer(2, "/members/promote/1")},
		{"leases by GET on the peer port", peer(2, "/leases")},
		{"messages by GET on the peer port", peer(2, "/raft")},
		{"downgrades on the peer port", peer(2, "/downgrade/enabled")},
		{"P-16 nothing on the peer port", peer(2, "/")},
		{"P-16 health on the peer port", peer(2, "/health")},
	})

	// Every member of etcd ends if it is asked for this.
	if rusd := sides[1]; !harness.SelfCheck() {
		for _, urls := range [][]string{{"m3"}, {}} {
			if said := update(1, 3, urls...)(rusd); said != "InvalidArgument: etcdserver: given member URLs are invalid" {
				t.Errorf("update to %q: %s", urls, said)
			}
		}
	}

	compare(t, sides, []row{
		{"C-02 all become healthy", func(s *side) string { return s.settled(1, true) }},
		{"a message on the peer port", message(1, 1)},
		{"a message for somebody else on the peer port", message(1, 3)},
		{"C-01 add a taken URL", func(s *side) string { return s.add(1, false, s.Members[1].PeerURL) }},
		{"C-01 add a free and a taken URL", func(s *side) string { return s.add(1, false, nowhere(1), s.Members[1].PeerURL) }},
		{"C-01 add a learner", add(1, true, nowhere(1))},
		{"C-01 add a learner over the limit", add(1, true, nowhere(2))},
		{"C-01 add a learner over the limit, asked of a follower", add(2, true, nowhere(2))},
		{"C-05 list with a learner that has not started", list(2, true)},
		{"members on the peer port, with a learner", peer(2, "/members")},
		{"C-06 promote a learner that has not started", promote(1, -1)},
		{"C-06 promote a learner that has not started, asked of a follower", promote(2, -1)},
		{"C-04 update a learner, which stays one", update(1, -1, nowhere(3))},
		{"M-06 hand over to a learner", moveLeader(1, -1)},
		{"C-02 remove a learner, asked of a follower", remove(2, -1)},
		{"C-02 remove a learner again", remove(1, -1)},
		{"C-04 update a member that was removed", update(1, -1, nowhere(3))},
		{"C-01 add one URL twice", add(1, true, nowhere(4), nowhere(4))},
		{"C-02 remove what has one URL twice", remove(1, -4)},
		{"C-02 add a voter while all are up", add(1, false, nowhere(5))},
		{"C-02 add a voter before the last one has started", add(1, false, nowhere(6))},
		{"C-02 add a learner before the last voter has started", add(1, true, nowhere(6))},
		{"C-06 promote a voter that has not started", promote(1, -5)},
		{"M-06 hand over to a voter that has not started", moveLeader(1, -5)},
		{"C-02 remove a voter that has not started", remove(1, -5)},
		{"C-02 remove another voter that has not started", remove(2, -6)},
	})

	both(func(s *side) error {
		m, err := s.Reserve(s.kind)
		if err == nil {
			s.name(m)
			if said := s.settled(1, true) + s.add(1, true, m.PeerURL); s.added[m.PeerURL] == 0 {
				err = errors.New(said)
			}
		}
		if err == nil {
			err = s.Join(m, s.Members[0])
			s.name(m)
		}
		if err != nil {
			return err
		}
		return harness.Until(harness.Patience, func() error {
			own, err := m.Status()
			if err == nil && (!own.IsLearner || own.Header.Revision < 2) {
				err = fmt.Errorf("it has not caught up: %v", own)
			}
			return err
		})
	})
	compare(t, sides, []row{
		{"M-02 status of a learner", state(4)},
		{"G-07 read at a learner", read(4, false)},
		{"G-07 read locally at a learner", read(4, true)},
		{"G-07 write at a learner", put(4)},
		{"G-07 list at a learner", list(4, true)},
		{"G-07 list locally at a learner", list(4, false)},
		{"G-07 grant at a learner", grant(4, 9)},
		{"G-07 keep alive at a learner", keepAlive(4, 7)},
		{"G-07 time to live at a learner", timeToLive(4, 7)},
		{"G-07 promote at a learner", promote(4, 4)},
		{"G-07 hand over at a learner", moveLeader(4, 1)},
		{"P-11 health of a learner", client(4, "/health")},
		{"P-12 readiness of a learner", client(4, "/readyz?verbose")},
		{"M-06 hand over to a learner that has started", moveLeader(1, 4)},
		{"C-06 promote a learner that is in sync, asked of a follower", once(promote(2, 4))},
		{"C-02 all see the new one", func(s *side) string { return s.settled(2, true) }},
		{"C-02 remove the leader, asked of a follower", remove(2, 1)},
		{"C-03 the removed leader ends", ended(1)},
		{"C-03 the removed leader is started again", again(1)},
	})

	both(func(s *side) error {
		if err := s.Lead(s.Members[1]); err != nil {
			return err
		}
		s.Members[2].Kill()
		return nil
	})
	compare(t, sides, []row{
		{"C-02 one is seen to be down", func(s *side) string { return s.settled(2, false) }},
		{"C-02 add a voter while one is down", add(2, false, nowhere(7))},
		{"C-02 add a learner while one is down", add(2, true, nowhere(7))},
		{"C-02 remove a follower while another is down", remove(2, 4)},
		{"C-02 remove the leader while a follower is down", remove(2, 2)},
		{"C-02 remove the one that is down", remove(2, 3)},
		{"C-03 the one that was down is started again", again(3)},
		{"C-02 remove the last but one", once(remove(2, 4))},
		{"C-03 the last but one ends", ended(4)},
		{"C-02 write at the last one", put(2)},
		{"C-02 remove the last one", remove(2, 2)},
		{"C-02 add a voter to the last one", add(2, false, nowhere(8))},
		{"C-02 add a voter before the second has started", add(2, false, nowhere(9))},
		{"C-02 remove the only one that has started", remove(2, 2)},
		{"C-05 list locally when the second has not started", list(2, false)},
	})
}
