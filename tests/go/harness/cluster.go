package harness

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
)

// Patience bounds the wait for whatever a cluster comes to by itself.
const Patience = time.Minute

// Member is one process of a cluster, with a connection to it.
type Member struct {
	*Server
	// Name is what the member is called in the cluster: m1, m2, ...
	Name string
	// ID is 0 until the member has been added or has answered.
	ID uint64
	// Conn is a raw gRPC connection, made anew when the member restarts.
	Conn *grpc.ClientConn

	own []string
}

// Cluster is several members that were founded together, and those that joined
// them.
type Cluster struct {
	// Members are in the order of their names, the ended ones too.
	Members []*Member
	// Flags are given to every member.
	Flags []string
}

// StartCluster founds a cluster with one member of each kind, and waits until
// all of them serve. The flags are for all, beside those of a kind.
func StartCluster(kinds []Options, flags ...string) (*Cluster, error) {
	c := &Cluster{Flags: flags}
	var founders []string
	for _, kind := range kinds {
		m, err := c.Reserve(kind)
		if err != nil {
			c.Close()
			return nil, err
		}
		founders = append(founders, m.Name+"="+m.PeerURL)
	}
	if err := c.Found(founders); err != nil {
		c.Close()
		return nil, err
	}
	return c, nil
}

// Found starts the reserved members as founders, and waits until all of them
// serve. They are told who the founders are, unless the flags name somebody who
// knows.
func (c *Cluster) Found(founders []string) error {
	errs := make([]error, len(c.Members))
	var wg sync.WaitGroup
	for i, m := range c.Members {
		m.opts.Flags = c.flags(m, founders, "new")
		wg.Go(func() { errs[i] = m.start() })
	}
	wg.Wait()
	return errors.Join(errs...)
}

// Reserve makes room for one more member: its ports and its directory. It is
// not started, since the cluster has to hear of it first.
func (c *Cluster) Reserve(kind Options) (*Member, error) {
	ports, err := FreePorts(2)
	if err != nil {
		return nil, err
	}
	return c.ReserveAt(kind, fmt.Sprintf("127.0.0.1:%d", ports[0]), fmt.Sprintf("127.0.0.1:%d", ports[1]))
}

// ReserveAt does the same with these addresses, for clients and for peers.
func (c *Cluster) ReserveAt(kind Options, addr, peerAddr string) (*Member, error) {
	dir, err := os.MkdirTemp("", "rusd-cluster-")
	if err != nil {
		return nil, err
	}
	s := &Server{opts: kind, Dir: dir, ownDir: true}
	s.Addr = addr
	s.ClientURL = kind.url(s.Addr)
	s.PeerURL = kind.url(peerAddr)
	m := &Member{Server: s, Name: fmt.Sprintf("m%d", len(c.Members)+1), own: kind.Flags}
	c.Members = append(c.Members, m)
	return m, m.dial()
}

// Join starts a reserved member that has been added, and waits until it
// answers Status. It is told of the members that the one asked lists.
func (c *Cluster) Join(m, asked *Member) error {
	if err := c.Launch(m, asked); err != nil {
		return err
	}
	return m.learnID()
}

// Launch does the same without waiting.
func (c *Cluster) Launch(m, asked *Member) error {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	list, err := pb.NewClusterClient(asked.Conn).MemberList(ctx, &pb.MemberListRequest{})
	if err != nil {
		return err
	}
	var known []string
	for _, listed := range list.Members {
		name := listed.Name
		if listed.PeerURLs[0] == m.PeerURL {
			name = m.Name
		}
		known = append(known, name+"="+listed.PeerURLs[0])
	}
	m.opts.Flags = c.flags(m, known, "existing")
	return m.spawn()
}

func (c *Cluster) flags(m *Member, known []string, state string) []string {
	flags := []string{
		"--name=" + m.Name,
		"--initial-cluster=" + strings.Join(known, ","),
		"--initial-cluster-state=" + state,
	}
	return slices.Concat(flags, c.Flags, m.own)
}

func (m *Member) start() error {
	if err := m.spawn(); err != nil {
		return err
	}
	if err := m.WaitReady(StartTimeout); err != nil {
		return fmt.Errorf("%s (%s) did not become ready: %w\n%s", m.Name, m.opts.Bin, err, m.LogTail(20))
	}
	return m.learnID()
}

// Restart starts the ended member again on its data, and waits until it
// answers Status; whether it has caught up is for the caller to see.
func (m *Member) Restart() error {
	if err := m.spawn(); err != nil {
		return err
	}
	m.Conn.Close()
	if err := m.dial(); err != nil {
		return err
	}
	return m.learnID()
}

func (m *Member) dial() (err error) {
	m.Conn, err = DialTLS(m.Addr, m.TLS())
	return err
}

func (m *Member) learnID() error {
	err := Until(StartTimeout, func() error {
		status, err := m.Status()
		if err == nil {
			m.ID = status.Header.MemberId
		} else if !m.Alive() {
			err = nil
		}
		return err
	})
	if err == nil && !m.Alive() {
		err = errors.New("the process ended")
	}
	if err != nil {
		return fmt.Errorf("%s (%s): %w\n%s", m.Name, m.opts.Bin, err, m.LogTail(20))
	}
	return nil
}

// Running says whether the member has been started and not ended.
func (m *Member) Running() bool { return m.cmd != nil && m.Alive() }

// Status asks the member about itself.
func (m *Member) Status() (*pb.StatusResponse, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
	defer cancel()
	return pb.NewMaintenanceClient(m.Conn).Status(ctx, &pb.StatusRequest{})
}

// Leader waits until all members that run agree on who leads them.
func (c *Cluster) Leader() (*Member, error) {
	var leader *Member
	err := Until(Patience, func() error {
		leader = nil
		said := map[uint64]bool{}
		for _, m := range c.Members {
			if !m.Running() {
				continue
			}
			status, err := m.Status()
			if err != nil {
				return err
			}
			said[status.Leader] = true
			if status.Leader == m.ID {
				leader = m
			}
		}
		if leader == nil || len(said) != 1 {
			return fmt.Errorf("no agreement on a leader: %v", said)
		}
		return nil
	})
	return leader, err
}

// Lead hands the leadership to m, and waits until all know.
func (c *Cluster) Lead(m *Member) error {
	return Until(Patience, func() error {
		leader, err := c.Leader()
		if err != nil || leader == m {
			return err
		}
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		defer cancel()
		_, err = pb.NewMaintenanceClient(leader.Conn).MoveLeader(ctx, &pb.MoveLeaderRequest{TargetID: m.ID})
		return errors.Join(err, fmt.Errorf("%s still leads, not %s", leader.Name, m.Name))
	})
}

// Close ends all members and removes their directories.
func (c *Cluster) Close() {
	for _, m := range c.Members {
		if m.Conn != nil {
			m.Conn.Close()
		}
		m.Server.Close()
	}
}

// Until repeats a look until it is content, and returns its last complaint when
// the time is over.
func Until(timeout time.Duration, look func() error) error {
	return UntilDone(timeout, func() (int64, error) { return 0, look() })
}

// UntilSlowly is Until for a check that costs much CPU time, such as starting a program or reading all metrics.
func UntilSlowly(timeout time.Duration, check func() error) error {
	return Until(timeout, func() error {
		err := check()
		if err != nil {
			time.Sleep(150 * time.Millisecond)
		}
		return err
	})
}

// UntilDone is Until for long work. The timeout starts again whenever poll reports more progress than ever before. The
// progress must have an upper bound.
func UntilDone(timeout time.Duration, poll func() (progress int64, err error)) error {
	highest, deadline := int64(0), time.Now().Add(timeout)
	for {
		progress, err := poll()
		if err == nil {
			return nil
		}
		if progress > highest {
			highest, deadline = progress, time.Now().Add(timeout)
		} else if time.Now().After(deadline) {
			return fmt.Errorf("after %v: %w", timeout, err)
		}
		time.Sleep(20 * time.Millisecond)
	}
}

// UntilCount waits until a count reaches a goal. It fails once the count has not risen for the timeout.
func UntilCount(timeout time.Duration, what string, goal int64, count func() int64) error {
	return UntilDone(timeout, func() (int64, error) {
		if now := count(); now < goal {
			return now, fmt.Errorf("%s: stalled at %d of %d", what, now, goal)
		}
		return goal, nil
	})
}
