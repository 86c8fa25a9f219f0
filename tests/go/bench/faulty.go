package main

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"rusd/tests/harness"
	"rusd/tests/intercept"
)

// interceptSyncs is called first in main. The flag keeps a signal from restarting a delayed sync.
func interceptSyncs() {
	intercept.Main(unix.SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV, unix.SYS_FSYNC, unix.SYS_FDATASYNC)
}

// faulty is a cluster whose disks, processes and links can fail.
type faulty struct {
	harness.Cluster
	faultyOptions
	ctx    context.Context
	cancel func()
	dir    string
	hosts  map[*harness.Member]*host
	// cuts has the links that carry nothing.
	cuts sync.Map
	// distances has the *delay in each direction of a link.
	distances sync.Map
	// background has the goroutines that signal or start members.
	background sync.WaitGroup
	// heal ends the fault of inject, and returns its error.
	heal func() error
	// unmounts has a function for each volume.
	unmounts []func()
}

type faultyOptions struct {
	// size is the number of members, or 0 for three.
	size int
	// hasOwnNetwork lets faults select a member's packets, by its group ID. It needs enterNetwork.
	hasOwnNetwork bool
	// latency is that of the healthy cluster. It needs hasOwnNetwork.
	latency distance
	// isRelayed passes the links through a relay, which can cut or delay them. It adds latency.
	isRelayed bool
	// isIsolated gives each member a file system of its own. It needs enterSandbox.
	isIsolated bool
	// hasLargeDisks makes those file systems ext4, which fillDisk needs.
	hasLargeDisks bool
	// hasTmpfs gives the first member a file system of its own. The others stay on the disk.
	hasTmpfs bool
	// distance delays all relayed links from the start. Single links then cannot fail.
	distance *distance
}

// delay is the time that a fault adds to an operation.
type delay struct {
	each time.Duration
	// end is when the fault heals, unless it is zero. Nothing waits beyond it.
	end  time.Time
	hits atomic.Int64
	// bytes counts what the relays have passed with this delay.
	bytes atomic.Int64
	// isExact blocks a thread for the wait, because a timer can be a millisecond late.
	isExact bool
}

// next returns the wait of one more operation. A nil delay has none.
func (d *delay) next() time.Duration {
	if d == nil {
		return 0
	}
	d.hits.Add(1)
	if d.end.IsZero() {
		return d.each
	}
	return max(0, min(d.each, time.Until(d.end)))
}

func (d *delay) sleep(wait time.Duration) {
	if d == nil || !d.isExact {
		time.Sleep(wait)
		return
	}
	for due := time.Now().Add(wait); wait > 0; wait = time.Until(due) {
		sleep(wait)
	}
}

// link is the connections that the member with an ID dials to another.
type link struct {
	from uint64
	to   *harness.Member
}

// startFaulty starts the members.
func startFaulty(kind harness.Options, options faultyOptions) (*faulty, error) {
	f := &faulty{faultyOptions: options, hosts: map[*harness.Member]*host{}, heal: func() error { return nil }}
	f.ctx, f.cancel = context.WithCancel(context.Background())
	if f.distance != nil {
		f.distance.delayLinks(f)
	}
	var err error
	f.dir, err = os.MkdirTemp("", "rusd-faulty-")
	for len(f.Members) < cmp.Or(f.size, 3) && err == nil {
		err = f.reserve(kind)
	}
	if err == nil && f.hasOwnNetwork {
		err = cmp.Or(f.addLatency(), f.markLinks())
	}
	if err == nil {
		var founders []string
		for _, m := range f.Members {
			founders = append(founders, m.Name+"="+m.PeerURL)
		}
		err = f.Found(founders)
	}
	if err != nil {
		f.close()
		return nil, err
	}
	return f, nil
}

// inject starts the one fault of a cluster. It lasts until heal, which must precede the removal of the network.
func (f *faulty) inject(m *harness.Member, fault injector) {
	ctx, cancel := context.WithCancel(f.ctx)
	ended := make(chan error, 1)
	f.background.Go(func() { ended <- fault(ctx, f, f.hosts[m]) })
	f.heal = func() error {
		cancel()
		return <-ended
	}
}

func (f *faulty) close() {
	f.cancel()
	f.background.Wait()
	if f.hasTmpfs && len(f.Members) > 0 {
		unix.Unmount(f.Members[0].DataDir(), unix.MNT_DETACH)
	}
	for _, unmount := range f.unmounts {
		unmount()
	}
	f.Close()
	os.RemoveAll(f.dir)
}

func (f *faulty) reserve(kind harness.Options) error {
	ports, err := harness.FreePorts(3)
	if err != nil {
		return err
	}
	addr := func(i int) string { return fmt.Sprintf("127.0.0.1:%d", ports[i]) }
	socket := filepath.Join(f.dir, strconv.Itoa(len(f.Members)))
	kind.Under = intercept.Command(socket)
	h := &host{number: len(f.Members) + 1, clientPort: ports[0], peerPort: ports[1]}
	if f.hasOwnNetwork {
		kind.Under = append([]string{"setpriv", fmt.Sprint("--regid=", h.group()), "--keep-groups", "--pdeathsig=keep"}, kind.Under...)
	}
	if f.isRelayed {
		scheme := "http://"
		if kind.TLS != nil {
			scheme = "https://"
		}
		kind.Flags = append(slices.Clone(kind.Flags), "--listen-peer-urls="+scheme+addr(2))
	}
	m, err := f.ReserveAt(kind, addr(0), addr(1))
	if err != nil {
		return err
	}
	h.Member, f.hosts[m] = m, h
	if d := f.distance; d != nil && d.volume != "" {
		var unmount func()
		if unmount, err = mountVolume(m.DataDir(), d.volume, d.sync); unmount != nil {
			f.unmounts = append(f.unmounts, unmount)
		}
	} else if f.hasLargeDisks {
		err = mountExt4(m.DataDir())
	} else if f.isIsolated || f.hasTmpfs && h.number == 1 {
		err = mountTmpfs(m.DataDir(), 0, diskBytes)
	}
	if err != nil {
		return err
	}
	if h.syncs, err = net.ListenUnix("unix", &net.UnixAddr{Name: socket}); err != nil {
		return err
	}
	context.AfterFunc(f.ctx, func() { h.syncs.Close() })
	go h.serveSyncs()
	if !f.isRelayed {
		return nil
	}
	_, err = f.listen(addr(1), func(caller net.Conn) {
		if f.distance != nil {
			f.relayBytes(caller, addr(2), peerLinks)
		} else {
			f.relay(caller, m, addr(2))
		}
	})
	return err
}

// listen serves connections until the cluster is closed. It returns the bound address.
func (f *faulty) listen(addr string, serve func(net.Conn)) (string, error) {
	front, err := net.Listen("tcp", addr)
	if err != nil {
		return "", err
	}
	context.AfterFunc(f.ctx, func() { front.Close() })
	go func() {
		for caller, err := front.Accept(); err == nil; caller, err = front.Accept() {
			go serve(caller)
		}
	}()
	return front.Addr().String(), nil
}

// relay passes a connection to a member's peer port. Its first request names the caller.
func (f *faulty) relay(caller net.Conn, to *harness.Member, addr string) {
	defer caller.Close()
	var head bytes.Buffer
	request, err := http.ReadRequest(bufio.NewReader(io.TeeReader(caller, &head)))
	if err != nil {
		return
	}
	// etcd's probes name nobody, and pass.
	from, _ := strconv.ParseUint(request.Header.Get("X-Server-From"), 16, 64)
	callee, err := net.Dial("tcp", addr)
	if err != nil {
		return
	}
	go f.pass(link{from, to}, callee, io.MultiReader(&head, caller))
	f.pass(link{from, to}, caller, callee)
}

// pass copies one direction of a connection. It reads ahead, so that a delay does not limit the throughput.
func (f *faulty) pass(l link, out net.Conn, in io.Reader) {
	type chunk struct {
		data  []byte
		due   time.Time
		delay *delay
	}
	inFlight := make(chan chunk, 1024)
	go func() {
		defer close(inFlight)
		buffer := make([]byte, 32<<10)
		for {
			n, err := in.Read(buffer)
			if _, isCut := f.cuts.Load(l); isCut {
				<-f.ctx.Done()
				return
			}
			found, _ := f.distances.Load(l)
			distance, _ := found.(*delay)
			if distance != nil {
				distance.bytes.Add(int64(n))
			}
			inFlight <- chunk{bytes.Clone(buffer[:n]), time.Now().Add(distance.next()), distance}
			if err != nil {
				return
			}
		}
	}()
	defer out.Close()
	for c := range inFlight {
		c.delay.sleep(time.Until(c.due))
		if _, err := out.Write(c.data); err != nil {
			// This ends the other direction, which closes the connection that is read here.
			out.Close()
		}
	}
}

// cut silences all connections between two members, and closes none.
func (f *faulty) cut(a, b *harness.Member) {
	f.cuts.Store(link{a.ID, b}, true)
	f.cuts.Store(link{b.ID, a}, true)
}
