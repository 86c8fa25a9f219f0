package harness

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"sync"
	"syscall"
)

// Test ports are below the kernel's ephemeral range, so no outgoing connection
// and no listener on port 0 takes one. A process owns a block of ports while it
// holds a UDP socket on the block's first port, and it holds that until it
// exits. tests/support/ports.rs follows the same rule.
const (
	firstPort  = 10000
	blockPorts = 50
	portBlocks = 400
)

// portPool has the blocks that one process owns.
type portPool struct {
	mu        sync.Mutex
	claims    []net.PacketConn
	next, end int
}

var processPorts portPool

// FreePorts returns loopback ports that no other call returns, in this process
// or in another, until this process exits.
func FreePorts(n int) ([]int, error) { return processPorts.take(n) }

func (p *portPool) take(n int) ([]int, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	ports := make([]int, 0, n)
	for ; len(ports) < n; p.next++ {
		if p.next == p.end {
			if err := p.claimBlock(); err != nil {
				return nil, err
			}
		}
		switch err := tryBind(p.next); {
		case err == nil:
			ports = append(ports, p.next)
		case !errors.Is(err, syscall.EADDRINUSE):
			return nil, fmt.Errorf("binding port %d: %w", p.next, err)
		}
	}
	return ports, nil
}

func (p *portPool) claimBlock() (err error) {
	// A random order avoids the block of a test that has just exited, whose
	// servers may still run.
	for _, block := range rand.Perm(portBlocks) {
		first := firstPort + block*blockPorts
		var claim net.PacketConn
		if claim, err = net.ListenPacket("udp4", fmt.Sprint("127.0.0.1:", first)); err == nil {
			p.claims = append(p.claims, claim)
			p.next, p.end = first, first+blockPorts
			return nil
		}
	}
	return fmt.Errorf("no block of test ports is free: %w", err)
}

// tryBind binds without listening. A child that is forked meanwhile holds a copy
// of the socket until it calls exec, and a copy that listens would make the
// server's bind fail.
func tryBind(port int) error {
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	fd, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM, 0)
	if err != nil {
		return err
	}
	defer syscall.Close(fd)
	if err := syscall.SetsockoptInt(fd, syscall.SOL_SOCKET, syscall.SO_REUSEADDR, 1); err != nil {
		return err
	}
	return syscall.Bind(fd, &syscall.SockaddrInet4{Port: port, Addr: [4]byte{127, 0, 0, 1}})
}
