package explorer

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	h "rusd/tests/harness"
	"rusd/tests/namespace"
)

const largeDisk = 2 << 30

// member is one host, with its disk, its clock and its server.
type member struct {
	*h.Member
	// keepsRevision is for a single member on a copy. The model measures what it has lost by its revision.
	keepsRevision bool
	host          int
	volume        *namespace.Volume
	size          uint64
	dataDir       string
	isEtcd        bool
	// hasForgotten says that it has no record of the backup's timeline, after a revert, an empty disk or a late adoption.
	hasForgotten bool
	// hasJoined selects --initial-cluster-state=existing.
	hasJoined bool
	// odd are flags in which it differs from the others.
	odd []string

	// isWanted says that it was started, and that no step has ended it since.
	isWanted bool
	// hindered counts the faults that keep it from serving.
	hindered int
	// mayExit says that a fault since the last recovery gives it a reason to exit.
	mayExit bool
	// isDamaged says that one of its files was spoilt since the last recovery.
	isDamaged bool
	// isVouchedFor says that `rusdutl check` has passed since its last start.
	isVouchedFor bool
	// past is an early copy of its directory, and intact is one from just before a damage.
	past, intact string
	// logStart is where the output of its last start begins.
	logStart int

	// hasOutgrownMemory says that it has a higher memory limit, for as long as it uses sled.
	hasOutgrownMemory bool
	// cgroup is the path of its cgroup, if it has one.
	cgroup string
	// gauged is the process whose memory counts, or 0.
	gauged, peak atomic.Int64
}

func (w *world) newMember(cluster *h.Cluster) *member {
	m := &member{host: len(cluster.Members) + 1, size: largeDisk, isEtcd: w.config.has("etcd")}
	m.Member = h.Need(cluster.ReserveAt(h.Options{TLS: w.tls()}, fmt.Sprintf("10.0.0.%d:2379", m.host), fmt.Sprintf("10.0.1.%d:2380", m.host)))(w.t)
	if w.config.has("disk-mib") {
		m.size = uint64(w.config.bytes("disk-mib"))
	}
	m.volume = w.mount(filepath.Join(w.dir, m.Name), m.size)
	m.dataDir = filepath.Join(m.volume.Dir, filepath.Base(w.path("data")))
	h.Check(w.t, m.createControls())
	if w.isConfined {
		m.cgroup = h.Confine(w.t, int64(w.config.bytes("memory-mib")))
	}
	if w.config.has("memory-mib") {
		gauge := newGroup()
		gauge.every(10*time.Millisecond, m.measureMemory)
		w.t.Cleanup(gauge.stop)
	}
	return m
}

// control is a file that steers a preloaded library.
func (m *member) control(name string) string { return filepath.Join(m.Dir, name) }

func (m *member) createControls() error {
	return errors.Join(os.WriteFile(m.control("clock"), make([]byte, 8), 0o600), os.WriteFile(m.control("stall"), nil, 0o600))
}

func (m *member) setClock(offset time.Duration) {
	file := h.Must(os.OpenFile(m.control("clock"), os.O_WRONLY, 0))
	defer file.Close()
	h.Must(0, binary.Write(file, binary.NativeEndian, int64(offset.Seconds())))
}

func (m *member) measureMemory() {
	if used := h.Anonymous(int(m.gauged.Load())); used > m.peak.Load() {
		m.peak.Store(used)
	}
}

// identityFlags are those that a server and a restore share.
func (w *world) identityFlags(m *member) []string {
	var all []string
	for _, other := range w.members {
		all = append(all, other.Name+"="+other.PeerURL)
	}
	return []string{"--name=" + m.Name, "--data-dir=" + m.dataDir, "--initial-advertise-peer-urls=" + m.PeerURL, "--initial-cluster=" + strings.Join(all, ",")}
}

func (w *world) flags(m *member) []string {
	flags := append(w.identityFlags(m), "--bcrypt-cost=4")
	add := func(applies bool, more ...string) {
		if applies {
			flags = append(flags, more...)
		}
	}
	c := w.config
	add(m.hasJoined, "--initial-cluster-state=existing")
	add(c.has("quota-mib"), fmt.Sprint("--quota-backend-bytes=", c.bytes("quota-mib")))
	if m.isEtcd {
		return flags
	}
	add(c.has("membership"), membershipFlags...)
	add(c.has("etcd"), "--adopt-etcd-data")
	add(c.has("etcd") && c["security"] == "auth", "--compare-user=root", "--compare-password=secret")
	// Later starts use the engine that they find, since a step may have changed it.
	_, err := os.Stat(filepath.Join(m.dataDir, "member/snap/db/CURRENT"))
	add(c.has("engine") && err != nil && !m.isDamaged, "--storage-engine="+c["engine"])
	limit := c["memory-mib"] + "MiB"
	if m.hasOutgrownMemory && m.hasEngine("sled") {
		limit = "2GiB"
	}
	add(c.has("memory-mib"), "--memory-limit="+limit)
	add(c.has("housekeeping"), "--checkpoint-interval=2s", "--engine-persist-interval=200ms", "--engine-persist-bytes=1048576",
		"--raft-log-segment-bytes=1048576", "--snapshot-catchup-entries=10")
	add(isLarge(c) && !c.has("housekeeping"), "--engine-persist-interval=200ms", "--snapshot-catchup-entries=10")
	if c.has("backup") {
		add(true, "--backup-url="+w.archive.url, "--backup-interval=100ms")
		verifies := strings.Contains(w.help, "--backup-verify-interval")
		add(verifies, "--backup-verify-interval=5s")
		add(c.has("housekeeping"), "--backup-retention=20s")
		add(c.has("encryption"), "--backup-recipient="+w.recipient)
		add(c.has("encryption") && (verifies || c.has("restore-if-empty")), "--backup-identity="+w.identity)
		add(c.has("restore-if-empty"), "--restore-if-empty")
	}
	add(m.keepsRevision, "--assume-no-copy")
	// An odd flag without a value takes the usual one away.
	for _, odd := range m.odd {
		name, _, hasValue := strings.Cut(odd, "=")
		flags = slices.DeleteFunc(flags, func(flag string) bool { return strings.HasPrefix(flag, name) })
		add(hasValue, odd)
	}
	return flags
}

func (w *world) etcdBin() string {
	if version := w.config["etcd"]; version != "3.7" {
		return h.EtcdBin() + "-" + version
	}
	return h.EtcdBin()
}

// launch starts the process of a member that has none.
func (w *world) launch(m *member) {
	m.kill()
	opts := h.Options{Bin: h.SubjectBin(), TLS: w.tls(), Flags: w.flags(m), Under: []string{
		"nsenter", "--net=" + w.hosts[m.host-1], "env", "LD_PRELOAD=" + w.preload, "RUSD_TEST_CLOCK=" + m.control("clock"),
		"RUSD_TEST_FAILING_DISK=fdatasync:" + m.control("fail") + ":" + m.control("stall"),
		"TMPDIR=" + m.Dir,
	}}
	if m.isEtcd {
		opts.Bin = w.etcdBin()
	}
	log, _ := os.ReadFile(m.LogPath())
	m.logStart, m.isWanted = len(log), true
	isBounded := !m.isEtcd && !m.hasEngine("sled") && !slices.Contains(opts.Flags, "--storage-engine=sled")
	if isBounded {
		opts.Under = slices.Concat(h.InGroup(m.cgroup), opts.Under)
	}
	m.Configure(opts)
	h.Check(w.t, m.Relaunch())
	if isBounded {
		m.gauged.Store(int64(m.Pid()))
	}
}

// hasEngine looks at the disk, because a step may have changed the engine.
func (m *member) hasEngine(name string) bool {
	engines, _ := filepath.Glob(m.dataDir + "/member/snap/db/*-" + name)
	return len(engines) > 0
}

// toldByPeers matches the reasons for which a member exits although its files are sound. It records them on its disk.
var toldByPeers = regexp.MustCompile(`lost its data|has been permanently removed|older copy`)

// start launches a member, and waits a while for it to answer or exit. It checks what holds for every refused start.
func (w *world) start(m *member) {
	before, wasVouchedFor := fingerprint(m.dataDir), m.isVouchedFor
	m.isVouchedFor = false
	w.launch(m)
	h.Until(w.timeout(), func() error {
		_, err := pb.NewMaintenanceClient(m.Conn).Status(w.within(300*time.Millisecond), &pb.StatusRequest{})
		if !m.Running() {
			return nil
		}
		return err
	})
	if m.Running() || m.isEtcd {
		return
	}
	w.logf("%s exits: %s", m.Name, m.lastWords())
	if strings.Contains(m.output(), "serving peer traffic") || toldByPeers.MatchString(m.lastWords()) || m.hindered > 0 || w.squeezed {
		return
	}
	if changes := before.changes(m.dataDir); changes != "" && len(before) > 0 {
		w.report(4, "a refused start changes files", "%s: %s; it said: %s", m.Name, changes, m.lastWords())
	}
	if wasVouchedFor {
		w.report(2, "check passes a directory that does not start", "%s: %s", m.Name, m.lastWords())
	}
}

func (m *member) kill() {
	m.isWanted = false
	m.gauged.Store(0)
	m.Kill()
}

// stop ends a member with SIGTERM, or as a service manager does if that takes too long.
func (m *member) stop() {
	if m.Running() && m.hindered == 0 {
		m.Terminate(20 * time.Second)
	}
	m.kill()
}

func (m *member) signal(signal syscall.Signal) {
	if m.Running() {
		syscall.Kill(m.Pid(), signal)
	}
}

// wipe empties the disk of a member that does not run.
func (m *member) wipe() {
	h.Must(0, os.RemoveAll(m.dataDir))
	m.hasForgotten = true
}

// output is what the member has written since its last start.
func (m *member) output() string { return m.wholeLog()[m.logStart:] }

func (m *member) wholeLog() string { return string(h.Must(os.ReadFile(m.LogPath()))) }

var routine = regexp.MustCompile(`^\{"level":"info"|single port|insecurely|TLS handshake|rejected connection|request stats|simple token|RUSD_TEST_|took too long|prober detected`)

var logPreamble = regexp.MustCompile(`^\{"level":"\w+","ts":"[^"]*","caller":"[^"]*",`)

// warnings are the lines of its log, from an offset, that are above the level info.
func (m *member) warnings(from int) (lines []string) {
	log, _ := os.ReadFile(m.LogPath())
	for line := range strings.Lines(string(log[from:])) {
		if !routine.MatchString(line) {
			lines = append(lines, fmt.Sprintf("%.900s", logPreamble.ReplaceAllString(strings.TrimSpace(line), "")))
		}
	}
	return lines
}

// lastWords are the last complaints since its start.
func (m *member) lastWords() string { return strings.Join(last(m.warnings(m.logStart), 2), " | ") }
