package main

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

const (
	// packetsInFlight bounds each queue of a delayed link. The kernel drops further packets.
	packetsInFlight = 16384
	packetBytesMax  = 1500
	// packetSlack lets a packet leave early with its predecessor, which saves a wake-up.
	packetSlack = 150 * time.Microsecond
)

// addLatency delays the packets and syncs of all members. It must run before they start.
// A TCP relay would accept connections for a dead member, and so hide its death from its peers.
func (f *faulty) addLatency() error {
	var peerPorts, clientPorts []int
	for _, h := range f.hosts {
		peerPorts, clientPorts = append(peerPorts, h.peerPort), append(clientPorts, h.clientPort)
		h.syncDelay.Store(&delay{each: f.latency.sync})
	}
	return errors.Join(f.delayPorts(f.peerDevice(), peerPorts, f.latency.peers), f.delayPorts("clients", clientPorts, f.latency.clients))
}

// peerDevice carries the packets between members.
func (f *faulty) peerDevice() string {
	if f.latency.peers == 0 {
		return "lo"
	}
	return "peers"
}

// delayPorts routes the ports' packets to a TUN device, which returns them later. Not every kernel has netem.
func (f *faulty) delayPorts(device string, ports []int, roundTrip time.Duration) error {
	if roundTrip == 0 {
		return nil
	}
	tun, err := f.openTun(device)
	if err != nil {
		return fmt.Errorf("creating the device %q with /dev/net/tun, which -distance needs: %w", device, err)
	}
	timer, err := f.poll(unix.TimerfdCreate(unix.CLOCK_MONOTONIC, unix.TFD_NONBLOCK|unix.TFD_CLOEXEC))
	if err != nil {
		return err
	}
	go returnPackets(tun, timer, roundTrip/2)
	table := ports[0]
	commands := []string{
		fmt.Sprintf("link set %s up mtu %d txqueuelen %d", device, packetBytesMax, packetsInFlight),
		fmt.Sprintf("route add 127.0.0.1 dev %s src 127.0.0.1 table %d", device, table),
	}
	for _, port := range ports {
		for _, end := range []string{"sport", "dport"} {
			commands = append(commands, fmt.Sprintf("rule add pref 1 iif lo %s %d table %d", end, port, table))
		}
	}
	f.background.Go(func() {
		<-f.ctx.Done()
		configure("ip", fmt.Sprint("rule flush table ", table))
	})
	_, err = configure("ip", commands...)
	for name, value := range map[string]string{device + "/route_localnet": "1", device + "/accept_local": "1", device + "/rp_filter": "0", "all/rp_filter": "0"} {
		err = errors.Join(err, os.WriteFile("/proc/sys/net/ipv4/conf/"+name, []byte(value), 0))
	}
	return err
}

func (f *faulty) openTun(device string) (polled, error) {
	request, err := unix.NewIfreq(device)
	if err != nil {
		return polled{}, err
	}
	request.SetUint16(unix.IFF_TUN | unix.IFF_NO_PI)
	fd, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err == nil {
		if err = unix.IoctlIfreq(fd, unix.TUNSETIFF, request); err != nil {
			unix.Close(fd)
		}
	}
	return f.poll(fd, err)
}

// returnPackets writes each packet back after a delay, until the device is closed.
func returnPackets(tun, timer polled, oneWay time.Duration) {
	type packet struct {
		data []byte
		due  time.Time
	}
	inFlight := make(chan packet, packetsInFlight)
	defer close(inFlight)
	go func() {
		for p := range inFlight {
			if wait := time.Until(p.due); wait > packetSlack {
				timer.sleep(wait)
			}
			tun.write(p.data)
		}
	}()
	buffer := make([]byte, packetBytesMax)
	for n := tun.read(buffer); n > 0; n = tun.read(buffer) {
		inFlight <- packet{bytes.Clone(buffer[:n]), time.Now().Add(oneWay)}
	}
}

// polled is a descriptor that never blocks. Its system calls are raw, because others wake the runtime's monitor thread.
type polled struct{ syscall.RawConn }

// poll owns a new descriptor until the cluster is closed.
func (f *faulty) poll(fd int, err error) (polled, error) {
	if err != nil {
		return polled{}, err
	}
	file := os.NewFile(uintptr(fd), "")
	f.background.Go(func() {
		<-f.ctx.Done()
		file.Close()
	})
	raw, err := file.SyscallConn()
	return polled{raw}, err
}

// read waits for data. Its result is positive unless it has failed.
func (p polled) read(buffer []byte) (count int) {
	p.Read(func(fd uintptr) bool {
		n, _, errno := unix.RawSyscall(unix.SYS_READ, fd, uintptr(unsafe.Pointer(&buffer[0])), uintptr(len(buffer)))
		count = int(n)
		return errno != unix.EAGAIN
	})
	return count
}

// write loses the packet if it fails.
func (p polled) write(packet []byte) {
	p.Control(func(fd uintptr) {
		unix.RawSyscall(unix.SYS_WRITE, fd, uintptr(unsafe.Pointer(&packet[0])), uintptr(len(packet)))
	})
}

// sleep needs a timerfd. The runtime's timers can be a millisecond late.
func (p polled) sleep(wait time.Duration) {
	p.Control(func(fd uintptr) {
		unix.TimerfdSettime(int(fd), 0, &unix.ItimerSpec{Value: unix.NsecToTimespec(int64(wait))}, nil)
	})
	p.read(make([]byte, 8))
}
