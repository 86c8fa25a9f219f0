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
type distance struct{ peers, clients, sync time.Duration }

var namedDistances = map[string]distance{
	"zones":   {2 * time.Millisecond, time.Millisecond, 4 * time.Millisecond},
	"regions": {30 * time.Millisecond, 30 * time.Millisecond, 10 * time.Millisecond},
}

func parseDistance(text string) (*distance, error) {
	if d, ok := namedDistances[text]; ok {
		return &d, nil
	}
	times, err := list(strings.ReplaceAll(text, "/", ","), time.ParseDuration)
	if err != nil || len(times) != 3 || min(times[0], times[1], times[2]) < 0 {
		return nil, fmt.Errorf("-distance is %q: use %s", text, distanceSyntax)
	}
	return &distance{times[0], times[1], times[2]}, nil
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
	return fmt.Sprintf("Relays add a round trip of %v between members, and of %v for clients. Each sync is delayed by %v.", d.peers, d.clients, d.sync)
}

// start starts three members. A member's Addr leads through a relay, and its Conn is direct.
func (d *distance) start(kind harness.Options) (*faulty, error) {
	// Each exact delay occupies one of the runtime's processors while it sleeps.
	runtime.GOMAXPROCS(runtime.NumCPU() + 64)
	f, err := startFaulty(kind, faultyOptions{isRelayed: true, distance: d})
	if err != nil {
		return nil, err
	}
	for _, m := range f.Members {
		f.hosts[m].syncDelay.Store(&delay{each: d.sync, isExact: true})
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
