package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"time"
)

// sandbox starts a process in new namespaces. Go makes the mounts of an unshared namespace private.
var sandbox = syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNS | syscall.CLONE_NEWNET, Pdeathsig: syscall.SIGKILL}

// enterSandbox prepares the namespaces of such a process, and keeps its temporary files in memory.
func enterSandbox() error {
	if err := enterNetwork(); err != nil {
		return err
	}
	return mountTmpfs(os.TempDir(), 0, diskBytes)
}

var errSharedNetwork = errors.New("this is not a new network namespace: run scripts/bench-cluster.sh as root")

// enterNetwork prepares a new network namespace, and changes no other. The rules of delayPorts must precede the local routes.
func enterNetwork() error {
	if lo, err := net.InterfaceByName("lo"); err != nil || lo.Flags&net.FlagUp != 0 {
		return errSharedNetwork
	}
	_, err := configure("ip", fmt.Sprint("link set lo up mtu ", packetBytesMax), "rule add pref 2 table local", "rule delete pref 0")
	return err
}

// configure runs a program once for each command, and returns the last output.
func configure(program string, commands ...string) (output string, err error) {
	for _, command := range commands {
		out, err := exec.Command(program, strings.Fields(command)...).CombinedOutput()
		if output = string(out); err != nil {
			return "", fmt.Errorf("%s %s: %w: %s", program, command, err, out)
		}
	}
	return output, nil
}

// group is the group ID by which nftables recognizes the member's sockets.
func (h *host) group() int { return 7000 + h.number }

// bit is set in the mark of each peer connection from or to the member.
func (h *host) bit() int { return 1 << h.number }

func (h *host) links() string { return fmt.Sprintf("ct mark & %d != 0", h.bit()) }

// markLinks marks each peer connection with both of its ends. It must run before the members start.
func (f *faulty) markLinks() error {
	var rules strings.Builder
	for _, from := range f.hosts {
		for _, m := range f.without(from.Member) {
			to := f.hosts[m]
			fmt.Fprintf(&rules, "meta skgid %d tcp dport %d ct mark set %d; ", from.group(), to.peerPort, from.bit()|to.bit())
		}
	}
	// This replaces the marks of an earlier cluster.
	_, err := configure("nft", "table ip marks; delete table ip marks; table ip marks { chain c { type filter hook output priority -150; "+rules.String()+"}; }")
	return err
}

var filterTables atomic.Int64

// filter applies an action of nftables to the packets of each match, until the context ends. The first must match some.
// A drop belongs in the hook "input". In "output", the sender would get an error.
func filter(ctx context.Context, hook, action string, matches ...string) error {
	var rules strings.Builder
	for _, match := range matches {
		fmt.Fprintf(&rules, "%s counter %s; ", match, action)
	}
	table := fmt.Sprint("table ip fault", filterTables.Add(1))
	if _, err := configure("nft", fmt.Sprintf("%s { chain c { type filter hook %s priority 0; %s}; }", table, hook, &rules)); err != nil {
		return err
	}
	<-ctx.Done()
	listing, listErr := configure("nft", "list "+table)
	_, deleteErr := configure("nft", "delete "+table)
	return errors.Join(listErr, deleteErr, affected(numberAfter("counter packets", listing), "packet"))
}

// numberAfter returns 0 if the text has no such number.
func numberAfter(label, text string) (number int64) {
	_, rest, _ := strings.Cut(text, label)
	fmt.Sscan(rest, &number)
	return number
}

func losePackets(percent int) injector {
	return func(ctx context.Context, _ *faulty, h *host) error {
		return filter(ctx, "input", "drop", fmt.Sprintf("%s numgen random mod 100 <= %d", h.links(), percent-1))
	}
}

// loseHost drops all packets from and to a member, also those of clients.
func loseHost(ctx context.Context, _ *faulty, h *host) error {
	return filter(ctx, "input", "drop", h.links(), fmt.Sprint("tcp dport ", h.clientPort), fmt.Sprint("tcp sport ", h.clientPort))
}

// cutNextLink drops all packets between a member and the next one.
func cutNextLink(ctx context.Context, f *faulty, h *host) error {
	next := f.hosts[f.Members[(slices.Index(f.Members, h.Member)+1)%len(f.Members)]]
	return filter(ctx, "input", "drop", fmt.Sprint("ct mark ", h.bit()|next.bit()))
}

// refuseDials resets all connections to a member's peer port. Resets pass, so that both ends close.
func refuseDials(ctx context.Context, _ *faulty, h *host) error {
	return filter(ctx, "input", "reject with tcp reset", fmt.Sprintf("tcp dport %d tcp flags & rst == 0", h.peerPort))
}

// limitRate makes all of a member's peer traffic share one queue.
func limitRate(rate string) injector {
	return func(ctx context.Context, f *faulty, h *host) error {
		class, device := fmt.Sprint("1:", h.number), f.peerDevice()
		// This fails if another fault has added the root. After any other failure, so does the next command.
		configure("tc", "qdisc add dev "+device+" root handle 1: htb")
		_, err := configure("tc", "class add dev "+device+" parent 1: classid "+class+" htb rate "+rate, "qdisc add dev "+device+" parent "+class+" bfifo limit 64000")
		if err != nil {
			return err
		}
		err = filter(ctx, "output", fmt.Sprintf("meta priority set %q", class), h.links())
		statistics, showErr := configure("tc", "-s class show dev "+device+" classid "+class)
		return errors.Join(err, showErr, affected(numberAfter("overlimits", statistics), "packet's rate"))
	}
}

// addRoundTrip delays a member's links, which must be relayed.
func addRoundTrip(roundTrip time.Duration) injector {
	return func(ctx context.Context, f *faulty, h *host) error {
		d := &delay{each: roundTrip / 2}
		d.end, _ = ctx.Deadline()
		f.distances.Store(link{0, h.Member}, d)
		for _, peer := range f.without(h.Member) {
			f.distances.Store(link{h.ID, peer}, d)
			f.distances.Store(link{peer.ID, h.Member}, d)
		}
		<-ctx.Done()
		return affected(d.hits.Load(), "message")
	}
}
