package sweep

import (
	"cmp"
	"context"
	"crypto/sha3"
	"errors"
	"fmt"
	"hash/crc32"
	"hash/maphash"
	"io"
	"io/fs"
	"maps"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"golang.org/x/sys/unix"
	"google.golang.org/grpc"
	"google.golang.org/grpc/connectivity"

	h "rusd/tests/harness"
	"rusd/tests/namespace"
)

// A lab has the members of a scenario. Each trial gets a copy of it, with the directories as they were saved.
type lab struct {
	*testing.T
	engine, root string
	volume       *namespace.Volume
	// The first member gets the fault.
	members      []*member
	acknowledged map[string]string
	fault        fault
	// under is the command that the first member and rusdutl run under, while the fault is armed.
	under []string
	// checked has the outcomes that have passed the scenario's check.
	checked map[outcome]bool
}

type member struct {
	*h.Server
	flags []string
	conn  *grpc.ClientConn
}

func newLab(t *testing.T, engine string) *lab {
	l := &lab{T: t, engine: engine, root: t.TempDir(), acknowledged: map[string]string{}, checked: map[outcome]bool{}}
	// etcd needs 128 MB for its WAL.
	l.volume = namespace.Mount(t, filepath.Join(l.root, "volume"), 1<<30)
	// A killed process leaves its temporary files.
	namespace.Mount(t, filepath.Join(l.root, "tmp"), 1<<30)
	l.addMember()
	return l
}

func (l *lab) addMember() *member {
	name, ports := fmt.Sprint("m", len(l.members)), h.Need(h.FreePorts(2))(l)
	s := &h.Server{Dir: filepath.Join(l.volume.Dir, name), Addr: fmt.Sprint("127.0.0.1:", ports[0])}
	s.ClientURL, s.PeerURL = "http://"+s.Addr, fmt.Sprint("http://127.0.0.1:", ports[1])
	h.Check(l, os.Mkdir(s.Dir, 0o700))
	// The output goes elsewhere, so that no write to it fails.
	h.Check(l, os.Symlink(filepath.Join(l.root, name+".log"), s.LogPath()))
	m := &member{Server: s, flags: []string{"--name=" + name, "--initial-cluster=" + name + "=" + s.PeerURL}}
	l.members = append(l.members, m)
	return m
}

func (l *lab) subject() *member { return l.members[0] }

func (l *lab) tmpVariable() string { return "TMPDIR=" + filepath.Join(l.root, "tmp") }

func (l *lab) glob(pattern string) []string {
	return h.Need(filepath.Glob(filepath.Join(l.subject().DataDir(), pattern)))(l)
}

func (l *lab) copy(from, to string) {
	if out, err := exec.Command("cp", "-aT", from, to).CombinedOutput(); err != nil {
		l.Fatalf("%v: %s", err, out)
	}
}

func (l *lab) save() {
	l.end()
	l.copy(l.volume.Dir, filepath.Join(l.root, "seed"))
}

func (l *lab) end() {
	for _, m := range l.members {
		m.Kill()
		if m.conn != nil {
			m.conn.Close()
		}
	}
}

// trial plays a scenario with one fault, and counts it if it was injected. It returns the calls up to the fault.
func (l lab) trial(t *testing.T, s scenario, f fault, injected *atomic.Int64) []call {
	l.T, l.fault, l.acknowledged = t, f, maps.Clone(l.acknowledged)
	for _, pattern := range []string{"volume/*", "tmp/*", "*.log"} {
		for _, path := range h.Must(filepath.Glob(filepath.Join(l.root, pattern))) {
			h.Check(t, os.RemoveAll(path))
		}
	}
	l.copy(filepath.Join(l.root, "seed"), l.volume.Dir)
	defer l.end()
	var succeeded bool
	in := l.withFault(f, func() { succeeded = s.run(&l) })
	if in.injected {
		injected.Add(1)
	}
	l.require(in.injected || succeeded, "it failed without a fault")
	l.require(f != fault{} || l.logged(s.shows), "the output lacks %q", s.shows)
	l.require(s.isDamaged || !l.logged("is damaged") && len(l.glob("member/snap/db/damaged-*")) == 0,
		"the fault was taken for damage")
	l.require(!l.logged("Box<dyn Any>"), "a panic has hidden the error")
	// Many faults leave the same files. Peers still run, and their state is unknown.
	o := outcome{l.fingerprint(), len(l.acknowledged), succeeded, f.errno == kill}
	if !l.checked[o] {
		s.check(&l, succeeded)
		l.checked[o] = len(l.members) == 1
	}
	return in.calls
}

// An outcome is all that a scenario's check may depend on.
type outcome struct {
	files                uint64
	acknowledged         int
	succeeded, wasKilled bool
}

var hashSeed = maphash.MakeSeed()

// fingerprint hashes the names, modes and contents of the first member's files, except the process ID in a lock.
func (l *lab) fingerprint() uint64 {
	var sum maphash.Hash
	sum.SetSeed(hashSeed)
	h.Check(l, filepath.Walk(l.subject().Dir, func(path string, info fs.FileInfo, err error) error {
		if err != nil {
			return err
		}
		fmt.Fprintln(&sum, path, info.Mode(), info.Size())
		if !info.Mode().IsRegular() || info.Name() == "LOCK" {
			return nil
		}
		file := h.Need(os.Open(path))(l)
		defer file.Close()
		_, err = io.Copy(&sum, file)
		return err
	}))
	return sum.Sum64()
}

// withFault arms a fault for the one process that run starts as the first member or as rusdutl.
func (l *lab) withFault(f fault, run func()) (in *injector) {
	in, l.under = inject(filepath.Join(l.root, "socket"), l.subject().Dir, f)
	defer func() {
		l.under = nil
		l.subject().Kill()
		h.Check(l, in.wait())
	}()
	run()
	return in
}

func (l *lab) require(holds bool, format string, args ...any) {
	l.Helper()
	if !holds {
		l.Fatalf("%s\n%s", fmt.Sprintf(format, args...), l.subject().LogTail(25))
	}
}

func (l *lab) logged(text string) bool { return strings.Contains(l.subject().LogTail(1<<20), text) }

func (l *lab) launch(m *member, flags ...string) {
	own := []string{"--storage-engine=" + l.engine, "--raft-log-segment-bytes=1048576", "--engine-persist-interval=20ms"}
	// Each trial runs on a copy of the seed. Only the scenario "copy" is about the raise of the revision that follows.
	if len(l.members) == 1 {
		own = append(own, "--assume-no-copy")
	}
	l.launchProgram(m, h.SubjectBin(), append(own, flags...))
}

func (l *lab) launchProgram(m *member, bin string, flags []string) {
	common := []string{"--heartbeat-interval=20", "--election-timeout=200", "--snapshot-catchup-entries=1"}
	options := h.Options{Bin: bin, Flags: slices.Concat(common, m.flags, flags), Under: []string{"env", l.tmpVariable()}}
	if m == l.subject() {
		options.Under = append(options.Under, l.under...)
	}
	m.Configure(options)
	h.Check(l, m.Relaunch())
	if m.conn != nil {
		m.conn.Close()
	}
	m.conn = h.Need(h.Dial(m.Addr))(l)
}

// connect fails while the member does not listen. A failed attempt of gRPC costs several times as much CPU time.
func (m *member) connect() error {
	if m.conn.GetState() != connectivity.Idle {
		m.conn.ResetConnectBackoff()
		return nil
	}
	socket := h.Must(unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0))
	defer unix.Close(socket)
	to := netip.MustParseAddrPort(m.Addr)
	return unix.Connect(socket, &unix.SockaddrInet4{Addr: to.Addr().As4(), Port: int(to.Port())})
}

// await repeats a step until it succeeds. False if the member exits first.
func (l *lab) await(m *member, step func(context.Context) error) (succeeded bool) {
	l.Helper()
	err := h.Until(h.Patience, func() error {
		if !m.Alive() {
			return nil
		}
		if err := m.connect(); err != nil {
			return err
		}
		ctx, cancel := context.WithTimeout(l.Context(), 5*time.Second)
		defer cancel()
		err := step(ctx)
		succeeded = err == nil
		return err
	})
	l.require(err == nil, "the member neither works nor exits: %v", err)
	return succeeded
}

// awaitLog waits for one of some texts in the first member's output.
func (l *lab) awaitLog(texts ...string) bool {
	return l.await(l.subject(), func(context.Context) error {
		if slices.ContainsFunc(texts, l.logged) {
			return nil
		}
		return fmt.Errorf("the output lacks %q", texts)
	})
}

// serves requires all acknowledged writes in the member's first answer. False if it exits without one.
func (l *lab) serves(m *member) bool {
	l.Helper()
	return l.await(m, func(ctx context.Context) error {
		missing, err := l.missing(ctx, m, false)
		l.require(err != nil || missing == 0, "it serves without %d of %d acknowledged writes", missing, len(l.acknowledged))
		return err
	})
}

func (l *lab) missing(ctx context.Context, m *member, serializable bool) (int, error) {
	request := &pb.RangeRequest{Key: []byte("k"), RangeEnd: []byte("l"), Serializable: serializable}
	found, err := pb.NewKVClient(m.conn).Range(ctx, request)
	missing := len(l.acknowledged)
	for _, kv := range found.GetKvs() {
		if l.acknowledged[string(kv.Key)] == string(kv.Value) {
			missing--
		}
	}
	return missing, err
}

// start starts the first member. False if it exits before it serves.
func (l *lab) start(flags ...string) bool {
	l.Helper()
	l.launch(l.subject(), flags...)
	return l.serves(l.subject())
}

func (l *lab) stop(m *member) {
	err := m.Terminate(h.Patience)
	l.require(err == nil || errors.Is(err, os.ErrProcessDone), "%v", err)
}

// write adds keys. The padding goes only into the Raft log. False if the member exits.
func (l *lab) write(m *member, keys, padding int) bool {
	put := func(key string, value []byte) []*pb.RequestOp {
		return []*pb.RequestOp{{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte(key), Value: value}}}}
	}
	for range keys {
		key := fmt.Sprint("k", len(l.acknowledged))
		value := sha3.SumSHAKE128([]byte(key), 1000)
		txn := &pb.TxnRequest{Success: put(key, value), Failure: put(key, sha3.SumSHAKE128(value, padding))}
		if !l.await(m, func(ctx context.Context) error {
			_, err := pb.NewKVClient(m.conn).Txn(ctx, txn)
			return err
		}) {
			return false
		}
		l.acknowledged[key] = string(value)
	}
	return true
}

// rusdutl reports whether a command exits with 0.
func (l *lab) rusdutl(args ...string) bool { return l.rusdutlTo(nil, args...) }

// rusdutlTo sends the standard output to a writer, or to the first member's output if that is nil.
func (l *lab) rusdutlTo(stdout io.Writer, args ...string) bool {
	ctx, cancel := context.WithTimeout(l.Context(), h.Patience)
	defer cancel()
	command := slices.Concat(l.under, []string{h.RusdutlBin()}, args)
	output := h.Need(os.OpenFile(l.subject().LogPath(), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600))(l)
	defer output.Close()
	cmd := exec.CommandContext(ctx, command[0], command[1:]...)
	cmd.Env, cmd.Stdout, cmd.Stderr = append(h.CleanEnv(), l.tmpVariable()), cmp.Or[io.Writer](stdout, output), output
	err := cmd.Run()
	l.require(ctx.Err() == nil, "rusdutl hangs")
	return err == nil
}

// checksums has one for each file below a directory.
func (l *lab) checksums(dir string) map[string]uint32 {
	all, files := map[string]uint32{}, os.DirFS(dir)
	h.Check(l, fs.WalkDir(files, ".", func(path string, entry fs.DirEntry, err error) error {
		if err == nil && entry.Type().IsRegular() {
			all[path] = crc32.ChecksumIEEE(h.Need(fs.ReadFile(files, path))(l))
		}
		return err
	}))
	return all
}

// saved is the first member's data directory as each trial finds it.
func (l *lab) saved() string { return filepath.Join(l.root, "seed/m0/data") }
