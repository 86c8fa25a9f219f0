package main

import (
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"rusd/tests/intercept"
)

const (
	// syncProbeCommand runs under the filter that delays a member's syncs.
	syncProbeCommand = "probe-syncs"
	// probeBytes is the size of a node's lease, which is the median write of the mix.
	probeBytes = 500
)

// limit is the median latency of a server that takes no time itself. Two of three clients use a follower.
func (d distance) limit(kind string) time.Duration {
	switch kind {
	case "get":
		// One other member completes a quorum.
		return d.clients + d.peers
	case "write":
		// It is forwarded, appended and synced. Then the follower hears of the commit.
		return d.clients + 2*d.peers + d.sync
	default:
		// For five of nine events, the writer or the watcher is at the leader. That saves one way.
		return d.clients + 3*d.peers/2 + d.sync
	}
}

// measureDistance returns what the delays really take, with the time that the relays and the filter add.
func (f *faulty) measureDistance() (distance, error) {
	peers, errPeers := f.measureRoundTrip(peerLinks)
	clients, errClients := f.measureRoundTrip(clientLinks)
	sync, errSync := f.measureSync()
	if err := first(errPeers, errClients, errSync); err != nil {
		return distance{}, fmt.Errorf("measuring the limit: %w", err)
	}
	return distance{peers: peers, clients: clients, sync: sync}, nil
}

func medianTime(do func() error) (time.Duration, error) {
	var times []float64
	for range 51 {
		began := time.Now()
		if err := do(); err != nil {
			return 0, err
		}
		times = append(times, float64(time.Since(began)))
	}
	return time.Duration(median(times)), nil
}

func (f *faulty) measureRoundTrip(l link) (time.Duration, error) {
	echo, errEcho := f.listen("127.0.0.1:0", func(caller net.Conn) {
		defer caller.Close()
		io.Copy(caller, caller)
	})
	relay, errRelay := f.listen("127.0.0.1:0", func(caller net.Conn) { f.relayBytes(caller, echo, l) })
	conn, err := net.Dial("tcp", relay)
	if err = first(errEcho, errRelay, err); err != nil {
		return 0, err
	}
	defer conn.Close()
	message := make([]byte, probeBytes)
	return medianTime(func() error { return first(errOf(conn.Write(message)), errOf(io.ReadFull(conn, message))) })
}

// measureSync uses the disk and the delay of the first member.
func (f *faulty) measureSync() (took time.Duration, err error) {
	member, socket, probe := f.Members[0], filepath.Join(f.dir, syncProbeCommand), &host{}
	if probe.syncs, err = net.ListenUnix("unix", &net.UnixAddr{Name: socket}); err != nil {
		return 0, err
	}
	defer probe.syncs.Close()
	probe.syncDelay.Store(f.hosts[member].syncDelay.Load())
	go probe.serveSyncs()
	under := intercept.Command(socket)
	command := exec.Command(under[0], append(under[1:], under[0], syncProbeCommand, member.DataDir())...)
	command.Stderr = os.Stderr
	printed, err := command.Output()
	if err != nil {
		return 0, err
	}
	return time.ParseDuration(string(printed))
}

// probeSyncs prints the time of a write and its sync. It overwrites, so that the file system's journal adds nothing.
func probeSyncs(dir string) error {
	file, err := os.CreateTemp(dir, syncProbeCommand)
	if err != nil {
		return err
	}
	defer os.Remove(file.Name())
	defer file.Close()
	took, err := medianTime(func() error { return first(errOf(file.WriteAt(make([]byte, probeBytes), 0)), fdatasync(file)) })
	fmt.Print(took)
	return err
}
