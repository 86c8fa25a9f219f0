package main

import (
	"bufio"
	"bytes"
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
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"rusd/tests/harness"
	"rusd/tests/intercept"
)

// interceptSyncs is called first in main. The flag keeps a signal from restarting a delayed sync.
func interceptSyncs() {
	intercept.Main(unix.SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV, unix.SYS_FSYNC, unix.SYS_FDATASYNC)
}

// faulty is a cluster of three whose disks can turn slow, and whose links can be cut.
type faulty struct {
	harness.Cluster
	ctx    context.Context
	cancel func()
	dir    string
	// delays has the time that is added to each sync, by member.
	delays sync.Map
	// cuts has the links that carry nothing.
	cuts      sync.Map
	throttles sync.WaitGroup
}

// link is the connections that the member with an ID dials to another.
type link struct {
	from uint64
	to   *harness.Member
}

// startFaulty starts the members. Only relayed links can be cut, and a relay adds latency.
func startFaulty(kind harness.Options, isRelayed bool) (*faulty, error) {
	f := &faulty{}
	f.ctx, f.cancel = context.WithCancel(context.Background())
	var err error
	f.dir, err = os.MkdirTemp("", "rusd-faulty-")
	for len(f.Members) < 3 && err == nil {
		err = f.reserve(kind, isRelayed)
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

func (f *faulty) close() {
	f.cancel()
	f.throttles.Wait()
	f.Close()
	os.RemoveAll(f.dir)
}

func (f *faulty) reserve(kind harness.Options, isRelayed bool) error {
	ports, err := harness.FreePorts(3)
	if err != nil {
		return err
	}
	addr := func(i int) string { return fmt.Sprintf("127.0.0.1:%d", ports[i]) }
	socket := filepath.Join(f.dir, strconv.Itoa(len(f.Members)))
	kind.Under = intercept.Command(socket)
	if isRelayed {
		kind.Flags = append(slices.Clone(kind.Flags), "--listen-peer-urls=http://"+addr(2))
	}
	m, err := f.ReserveAt(kind, addr(0), addr(1))
	if err != nil {
		return err
	}
	syncs, err := net.ListenUnix("unix", &net.UnixAddr{Name: socket})
	if err != nil {
		return err
	}
	context.AfterFunc(f.ctx, func() { syncs.Close() })
	// If this fails, so do the member's syncs, and the member exits.
	go intercept.Serve(syncs, func(*intercept.Call) intercept.Outcome {
		delay, _ := f.delays.LoadOrStore(m, time.Duration(0))
		return intercept.Outcome{Delay: delay.(time.Duration)}
	})
	if !isRelayed {
		return nil
	}
	front, err := net.Listen("tcp", addr(1))
	if err != nil {
		return err
	}
	context.AfterFunc(f.ctx, func() { front.Close() })
	go func() {
		for caller, err := front.Accept(); err == nil; caller, err = front.Accept() {
			go f.relay(caller, m, addr(2))
		}
	}()
	return nil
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
	pass := func(out net.Conn, in io.Reader) {
		defer out.Close()
		buffer := make([]byte, 32<<10)
		for {
			n, err := in.Read(buffer)
			if _, isCut := f.cuts.Load(link{from, to}); isCut {
				<-f.ctx.Done()
				return
			}
			if _, failed := out.Write(buffer[:n]); err != nil || failed != nil {
				return
			}
		}
	}
	go pass(callee, io.MultiReader(&head, caller))
	pass(caller, callee)
}

// cut silences all connections between two members, and closes none.
func (f *faulty) cut(a, b *harness.Member) {
	f.cuts.Store(link{a.ID, b}, true)
	f.cuts.Store(link{b.ID, a}, true)
}

// throttle lets a member run for 100 ms of every 300.
func (f *faulty) throttle(m *harness.Member) {
	f.throttles.Go(func() {
		for f.ctx.Err() == nil && m.Alive() {
			syscall.Kill(m.Pid(), syscall.SIGSTOP)
			time.Sleep(200 * time.Millisecond)
			syscall.Kill(m.Pid(), syscall.SIGCONT)
			time.Sleep(100 * time.Millisecond)
		}
	})
}
