package main

import (
	"fmt"
	"net"
	"runtime"
	"strings"
	"time"

	"rusd/tests/harness"
)

const distanceSyntax = "zones (2ms/1ms/4ms), regions (30ms/30ms/10ms), or PEERS/CLIENTS/SYNC: the round trips of members and of clients, and the time of a sync"

// distance is the round trips and the sync time of a healthy cluster.
type distance struct {
	peers, clients, sync time.Duration
	// volume is each member's file system, if any. Then sync is the time of each request to its device.
	volume string
}

var namedDistances = map[string]distance{
	"zones":   {peers: 2 * time.Millisecond, clients: time.Millisecond, sync: 4 * time.Millisecond},
	"regions": {peers: 30 * time.Millisecond, clients: 30 * time.Millisecond, sync: 10 * time.Millisecond},
}

func parseDistance(text string) (*distance, error) {
	if d, ok := namedDistances[text]; ok {
		return &d, nil
	}
	times, err := list(strings.ReplaceAll(text, "/", ","), time.ParseDuration)
	if err != nil || len(times) != 3 || min(times[0], times[1], times[2]) < 0 {
		return nil, fmt.Errorf("-distance is %q: use %s", text, distanceSyntax)
	}
	return &distance{peers: times[0], clients: times[1], sync: times[2]}, nil
}

// String is the inverse of parseDistance.
func (d distance) String() string {
	for name, known := range namedDistances {
		if d == known {
			return name
		}
	}
	return fmt.Sprintf("%v/%v/%v", d.peers, d.clients, d.sync)
}

func (d distance) conditions() string {
	disk := "Each sync"
	if d.volume != "" {
		disk = "Each member has " + d.volume + " on a device in memory. Each request to that"
	}
	return fmt.Sprintf("Relays add a round trip of %v between members, and of %v for clients. %s is delayed by %v.", d.peers, d.clients, disk, d.sync)
}

// start starts three members. A member's Addr leads through a relay, and its Conn is direct.
func (d *distance) start(kind harness.Options) (*faulty, error) {
	// Each exact delay occupies one of the runtime's processors while it sleeps.
	runtime.GOMAXPROCS(runtime.NumCPU() + 64)
	f, err := startFaulty(kind, faultyOptions{isRelayed: true, distance: d})
	if err != nil {
		return nil, err
	}
	if d.volume != "" {
		if err := passFirstSegment(f.Members[0]); err != nil {
			f.close()
			return nil, err
		}
	}
	for _, m := range f.Members {
		if d.volume == "" {
			f.hosts[m].syncDelay.Store(&delay{each: d.sync, isExact: true})
		}
		direct := m.Addr
		if m.Addr, err = f.listen("127.0.0.1:0", func(caller net.Conn) { f.relayBytes(caller, direct, clientLinks) }); err != nil {
			f.close()
			return nil, err
		}
	}
	// Members need a few heartbeats to measure their links and disks.
	time.Sleep(4 * time.Second)
	return f, nil
}

// At a distance, all links of a kind share one delay. These keys name no member.
var peerLinks, clientLinks = link{from: 1}, link{from: 2}

func (d *distance) delayLinks(f *faulty) {
	f.distances.Store(peerLinks, &delay{each: d.peers / 2, isExact: true})
	f.distances.Store(clientLinks, &delay{each: d.clients / 2, isExact: true})
}

// relayBytes does not parse the connection, so it also passes TLS.
func (f *faulty) relayBytes(caller net.Conn, addr string, l link) {
	defer caller.Close()
	if callee, err := net.Dial("tcp", addr); err == nil {
		go f.pass(l, callee, caller)
		f.pass(l, caller, callee)
	}
}
