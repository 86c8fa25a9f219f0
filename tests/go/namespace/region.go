package namespace

import (
	"bytes"
	"os"
	"time"

	"golang.org/x/sys/unix"

	h "rusd/tests/harness"
)

// Region is a second switch for the network 10.0.0.0/24, at the end of a long cable.
type Region struct{ Network }

// AddRegion lays that cable. It is two TAP devices and a copy between them, because not every kernel has netem.
func (n Network) AddRegion(roundTrip time.Duration) Region {
	IP(n.t, "link add region address 02:00:00:00:00:02 up type bridge")
	near, far := n.openTap("near", "clients"), n.openTap("far", "region")
	go carry(near, far, roundTrip/2)
	go carry(far, near, roundTrip/2)
	return Region{n}
}

func (n Network) openTap(name, bridge string) *os.File {
	request := h.Must(unix.NewIfreq(name))
	request.SetUint16(unix.IFF_TAP | unix.IFF_NO_PI)
	fd := h.Need(unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_NONBLOCK|unix.O_CLOEXEC, 0))(n.t)
	h.Check(n.t, unix.IoctlIfreq(fd, unix.TUNSETIFF, request))
	tap := os.NewFile(uintptr(fd), name)
	n.t.Cleanup(func() { tap.Close() })
	IP(n.t, "link set %s up master %s", name, bridge)
	return tap
}

// carry delivers each frame after a delay, until the source is closed. As on a network, a frame may be lost.
func carry(from, to *os.File, delay time.Duration) {
	type frame struct {
		data []byte
		due  time.Time
	}
	inFlight := make(chan frame, 1<<14)
	defer close(inFlight)
	go func() {
		for f := range inFlight {
			time.Sleep(time.Until(f.due))
			to.Write(f.data)
		}
	}()
	for buffer := make([]byte, 2048); ; {
		size, err := from.Read(buffer)
		if err != nil {
			return
		}
		inFlight <- frame{bytes.Clone(buffer[:size]), time.Now().Add(delay)}
	}
}

// Take moves a host of the network into the region.
func (r Region) Take(host int) { IP(r.t, "link set clients-m%d master region", host) }

// Cut drops all packets between the region and the rest of the network.
func (r Region) Cut() { IP(r.t, "link set near nomaster") }

// Mend undoes that.
func (r Region) Mend() { IP(r.t, "link set near master clients") }
