package harness

import (
	"context"
	"fmt"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
)

// Side is one of the two servers under comparison, with a connection to it.
type Side struct {
	// Label is "etcd" or "rusd" in messages.
	Label string
	// Server is the process.
	Server *Server
	// Conn is a raw gRPC connection.
	Conn *grpc.ClientConn
	// Member is the server's id.
	Member uint64
	// Renderer knows this server's ids and addresses by name.
	Renderer Renderer

	proxy *Server
}

// Pair is a real etcd and a subject, started alike.
type Pair struct {
	// Etcd is the reference, Subject is compared with it.
	Etcd, Subject *Side
}

// StartPair starts both servers with the same extra flags.
func StartPair(flags ...string) (*Pair, error) { return StartPairTLS(nil, flags...) }

// StartPairTLS does so with Options.TLS.
func StartPairTLS(c *Certificate, flags ...string) (*Pair, error) {
	return startPair(c, flags, flags)
}

// Engines are all storage engines of rusd. A test that is meant for each names them, because the default can change.
var Engines = []string{"redb", "sled", "store"}

// StartPairOn has rusd use a storage engine, and read from that rather than
// from its ring of recent events. The flags are for both servers.
func StartPairOn(engine string, flags ...string) (*Pair, error) {
	if SelfCheck() {
		return StartPair(flags...)
	}
	own := []string{"--storage-engine=" + engine, "--watch-ring-bytes=1", "--engine-persist-bytes=1"}
	return startPair(nil, flags, append(own, flags...))
}

func startPair(c *Certificate, flags, subjectFlags []string) (*Pair, error) {
	pair := &Pair{}
	var errs [2]error
	var wg sync.WaitGroup
	for i, start := range []func() (*Side, error){
		func() (*Side, error) { return startSide("etcd", EtcdBin(), c, flags) },
		func() (*Side, error) { return startSide("rusd", SubjectBin(), c, subjectFlags) },
	} {
		wg.Go(func() {
			side, err := start()
			errs[i] = err
			if i == 0 {
				pair.Etcd = side
			} else {
				pair.Subject = side
			}
		})
	}
	wg.Wait()
	for i, err := range errs {
		if err != nil {
			pair.Close()
			return nil, fmt.Errorf("%s: %w", []string{"etcd", "rusd"}[i], err)
		}
	}
	return pair, nil
}

func startSide(label, bin string, c *Certificate, flags []string) (*Side, error) {
	srv, err := Start(Options{Bin: bin, Flags: flags, TLS: c})
	if err != nil {
		return nil, err
	}
	side := &Side{Label: label, Server: srv}
	if side.Conn, err = DialTLS(srv.Addr, srv.TLS()); err == nil {
		err = side.learn()
	}
	if err != nil {
		side.Close()
		return nil, err
	}
	return side, nil
}

// settledStatus waits until the server has set its storage version, which it does after the cluster version. etcd
// serves before that, and reports 3.5.0 for up to four seconds.
func (s *Side) settledStatus() (status *pb.StatusResponse, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), Patience)
	defer cancel()
	err = Until(Patience, func() (err error) {
		status, err = pb.NewMaintenanceClient(s.Conn).Status(ctx, &pb.StatusRequest{})
		if err == nil && status.StorageVersion != "3.7.0" {
			return fmt.Errorf("the storage version is %q", status.StorageVersion)
		}
		return err
	})
	return status, err
}

// learn finds out the names that the renderer uses.
func (s *Side) learn() error {
	status, err := s.settledStatus()
	if err != nil {
		return err
	}
	s.Member = status.Header.MemberId
	s.Renderer = Renderer{
		IDs: map[uint64]string{
			status.Header.MemberId:  "MEMBER",
			status.Header.ClusterId: "CLUSTER",
		},
		Text: map[string]string{
			s.Server.ClientURL:                 "CLIENT-URL",
			s.Server.PeerURL:                   "PEER-URL",
			fmt.Sprint(status.Header.MemberId): "MEMBER",
		},
	}
	return nil
}

// Close ends the side's connection and server.
func (s *Side) Close() {
	if s.Conn != nil {
		s.Conn.Close()
	}
	if s.proxy != nil {
		s.proxy.Close()
	}
	s.Server.Close()
}

// Sides lists both, the reference first.
func (p *Pair) Sides() [2]*Side { return [2]*Side{p.Etcd, p.Subject} }

// Both runs f on both sides at once and returns their results.
func (p *Pair) Both(f func(*Side) string) (etcd, subject string) {
	var wg sync.WaitGroup
	wg.Go(func() { etcd = f(p.Etcd) })
	wg.Go(func() { subject = f(p.Subject) })
	wg.Wait()
	return etcd, subject
}

// Close ends both servers.
func (p *Pair) Close() {
	for _, s := range p.Sides() {
		if s != nil {
			s.Close()
		}
	}
}
