package harness

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/status"
)

// Replace puts a reserved member in the place of one that runs: it joins as a
// learner and gets a vote; then the old one hands over, if it leads, and goes.
func (c *Cluster) Replace(old, fresh *Member) error {
	if err := c.AddLearner(fresh, old); err != nil {
		return err
	}
	if err := c.Promote(fresh, old); err != nil {
		return err
	}
	return c.Retire(old, fresh)
}

// Retire removes a member. If it leads, it hands over to its successor first.
func (c *Cluster) Retire(old, fresh *Member) error {
	leader, err := c.Leader()
	if leader == old {
		leader, err = fresh, c.Lead(fresh)
	}
	if err != nil {
		return err
	}
	// A leader drops changes until it has applied the first entry of its term.
	if err := leader.WaitReady(Patience); err != nil {
		return err
	}
	return c.Remove(old, leader)
}

// AddLearner tells the cluster of a reserved member, starts it, and waits until
// it has applied its own addition.
func (c *Cluster) AddLearner(m, asked *Member) error {
	err := asked.ChangeMembers(func(ctx context.Context, cluster pb.ClusterClient) error {
		_, err := cluster.MemberAdd(ctx, &pb.MemberAddRequest{PeerURLs: []string{m.PeerURL}, IsLearner: true})
		return err
	})
	if err != nil {
		return fmt.Errorf("adding %s: %w", m.Name, err)
	}
	// It may ask any of them who the members are, and gives up if it is not one.
	for _, other := range c.Running() {
		if err := other.CatchUp(asked); err != nil {
			return err
		}
	}
	if err := c.Join(m, asked); err != nil {
		return err
	}
	return m.CatchUp(asked)
}

// Promote gives a learner a vote, and waits until it knows.
func (c *Cluster) Promote(m, asked *Member) error {
	err := asked.ChangeMembers(func(ctx context.Context, cluster pb.ClusterClient) error {
		_, err := cluster.MemberPromote(ctx, &pb.MemberPromoteRequest{ID: m.ID})
		return err
	})
	if err != nil {
		return fmt.Errorf("promoting %s: %w", m.Name, err)
	}
	return Until(Patience, func() error {
		own, err := m.Status()
		if err == nil && own.IsLearner {
			err = fmt.Errorf("%s has not heard of its promotion", m.Name)
		}
		return err
	})
}

// Remove takes a member out, and waits until it has ended by itself.
func (c *Cluster) Remove(m, asked *Member) error {
	err := asked.ChangeMembers(func(ctx context.Context, cluster pb.ClusterClient) error {
		_, err := cluster.MemberRemove(ctx, &pb.MemberRemoveRequest{ID: m.ID})
		return err
	})
	if err != nil {
		return fmt.Errorf("removing %s: %w", m.Name, err)
	}
	_, err = m.AwaitEnd(Patience)
	return err
}

// Running are the members that have been started and not ended.
func (c *Cluster) Running() []*Member {
	return slices.DeleteFunc(slices.Clone(c.Members), func(m *Member) bool { return !m.Running() })
}

// CatchUp waits until m has applied what the other knows to be committed now.
func (m *Member) CatchUp(other *Member) error { return m.CatchUpWithin(Patience, other) }

// CatchUpWithin is CatchUp that fails once m has applied nothing for the timeout.
func (m *Member) CatchUpWithin(timeout time.Duration, other *Member) error {
	var goal *pb.StatusResponse
	err := UntilDone(timeout, func() (_ int64, err error) {
		if goal == nil {
			if goal, err = other.Status(); err != nil {
				return 0, err
			}
		}
		own, err := m.Status()
		if err != nil {
			return min(m.appliedWhileStarting(), int64(goal.RaftIndex)), err
		}
		if own.RaftAppliedIndex < goal.RaftIndex {
			err = fmt.Errorf("it has applied %d of %d", own.RaftAppliedIndex, goal.RaftIndex)
		}
		return int64(own.RaftAppliedIndex), err
	})
	if err != nil {
		return fmt.Errorf("%s does not catch up with %s: %w\n%s", m.Name, other.Name, err, m.LogTail(10))
	}
	return nil
}

// appliedWhileStarting is the applied index of a member that does not serve clients yet. Only a metrics listener
// responds then, so it is 0 without one.
func (m *Member) appliedWhileStarting() int64 {
	for _, flag := range m.opts.Flags {
		if url, ok := strings.CutPrefix(flag, "--listen-metrics-urls="); ok {
			applied, _ := ScrapeSeries(url+"/metrics", "etcd_server_proposals_applied_total")
			return int64(applied)
		}
	}
	return 0
}

// TooEarly says whether a change of members was refused for a reason that
// passes: peers have to be connected for five seconds, a learner to catch up.
func TooEarly(refusal string) bool {
	return strings.Contains(refusal, "unhealthy cluster") || strings.Contains(refusal, "in sync with leader")
}

// ChangeMembers asks m for a change, and repeats that while it is too early for it.
func (m *Member) ChangeMembers(call func(context.Context, pb.ClusterClient) error) error {
	var lasting error
	err := Until(Patience, func() error {
		ctx, cancel := context.WithTimeout(context.Background(), Patience)
		defer cancel()
		err := call(ctx, pb.NewClusterClient(m.Conn))
		if TooEarly(status.Convert(err).Message()) {
			return err
		}
		lasting = err
		return nil
	})
	return errors.Join(err, lasting)
}
