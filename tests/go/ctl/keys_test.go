package ctl

import (
	"bytes"
	"fmt"
	"io"
	"maps"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc"

	h "rusd/tests/harness"
)

func onRusdAndEtcd(t *testing.T, test func(c tenants)) {
	t.Parallel()
	for name, kind := range map[string]h.Options{"rusd": ofRusd(), "etcd": {Bin: h.EtcdBin()}} {
		t.Run(name, func(t *testing.T) { test(startTenants(t, kind)) })
	}
}

// shell runs a line in which $0 is the program.
func (c tenants) shell(program, line string) *exec.Cmd {
	cmd := exec.CommandContext(c.Ctx, "bash", "-o", "pipefail", "-c", line, program)
	cmd.Dir = c.dir
	cmd.Env = append(h.CleanEnv(), "ETCDCTL_ENDPOINTS="+c.server.Addr, "ETCDCTL_DIAL_TIMEOUT=1m", "ETCDCTL_COMMAND_TIMEOUT=1m")
	return cmd
}

// printed returns standard output, and whether the program has succeeded.
func (c tenants) printed(program, line string) (string, bool) {
	out, err := c.shell(program, `exec "$0" `+line).Output()
	return string(out), err == nil
}

// job is a running program. Nothing reads its standard output until the test does.
type job struct {
	t      *testing.T
	cmd    *exec.Cmd
	in     io.Writer
	out    io.Reader
	seen   string
	stderr lockedBuffer
}

func (c tenants) start(program, line string) *job {
	j := &job{t: c.t, cmd: c.shell(program, line)}
	j.in, j.out, j.cmd.Stderr = h.Must(j.cmd.StdinPipe()), h.Must(j.cmd.StdoutPipe()), &j.stderr
	h.Check(c.t, j.cmd.Start())
	watchdog := time.AfterFunc(3*h.Patience, func() { j.cmd.Process.Kill() })
	c.t.Cleanup(func() { watchdog.Stop(); j.cmd.Process.Kill(); j.cmd.Wait() })
	return j
}

func (c tenants) background(line string) *job { return c.start(h.RusdctlBin(), `exec "$0" `+line) }

// onTerminal runs a line in which $P is rusdctl.
func (c tenants) onTerminal(line string) *job {
	return c.start(h.RusdctlBin(), `P=$0 SHELL=/bin/sh exec script --quiet --return --command '`+line+`' /dev/null`)
}

// until reads the output until it has the text, and returns all that was read.
func (j *job) until(text string) string {
	j.t.Helper()
	for buffer := make([]byte, 4096); !strings.Contains(j.seen, text); {
		n, err := j.out.Read(buffer)
		if j.seen += string(buffer[:n]); err != nil {
			j.t.Fatalf("no %q in %.2000q: %v\n%s", text, j.seen, err, j.stderr.String())
		}
	}
	return j.seen
}

// ends checks the exit status and a part of standard error, and returns all output.
func (j *job) ends(status int, part string) string {
	j.t.Helper()
	j.seen += string(h.Must(io.ReadAll(j.out)))
	if j.cmd.Wait(); j.cmd.ProcessState.ExitCode() != status {
		j.t.Fatalf("%v, not %d: %.2000q\n%s", j.cmd.ProcessState, status, j.seen, j.stderr.String())
	}
	h.Check(j.t, lacks(j.stderr.String(), part))
	return j.seen
}

func (c tenants) awaitWatchers(count float64) {
	c.t.Helper()
	h.Check(c.t, h.Until(h.Patience, func() error {
		open, err := h.ScrapeSeries(c.server.ClientURL+"/metrics", "etcd_debugging_mvcc_watcher_total")
		if err == nil && open != count {
			err = fmt.Errorf("%v watchers are open", open)
		}
		return err
	}))
}

func (c tenants) hasFiles(want ...string) {
	c.t.Helper()
	var got []string
	for _, file := range h.Must(os.ReadDir(c.dir)) {
		got = append(got, file.Name())
	}
	if !slices.Equal(got, want) {
		c.t.Fatalf("the files are %q, not %q", got, want)
	}
}

func same(t *testing.T, what, got, want string) {
	t.Helper()
	if got != want {
		t.Errorf("%s:\n got %.1500q\nwant %.1500q", what, got, want)
	}
}

func TestGetPrintsWhatEtcdctlPrints(t *testing.T) {
	onRusdAndEtcd(t, func(c tenants) {
		c.set(numberedKeys(700, "v")...)
		c.set("/a/500=z", "/a/empty=", "/b\xff\n=\x00\x1b[2J\xfe", "\xff=last")
		c.setLeased("/leased")
		lines := []string{
			"/a/001", "/absent", "/a/empty", "''", "/b --prefix", "/b --prefix --hex", "/a/ --prefix=true", "/a/ --prefix=false",
			"'' --prefix --keys-only", "/a/6 --from-key --print-value-only", "/a/1 /a/3 --consistency=s", "/a/ --prefix --stream",
			"/a/ --prefix --limit=1", "/a/ --prefix --limit=64", "/a/ --prefix --limit=650", "/a/ --prefix --limit=701",
			"/a/ --prefix --rev=4", "/a/ --prefix --rev=99", "'' --from-key --order=descend", "/a/ --prefix --order=DESCEND --limit=99",
			"/a/ --prefix --order=ASCEND --sort-by=KEY", "/a/ --prefix --sort-by=MODIFY --order=DESCEND --limit=1",
			"/ /a/002 --sort-by=VALUE", "/ --prefix --min-mod-rev=3 --max-mod-rev=7", "/ --prefix --min-create-rev=4 --limit=80",
			"/ --prefix --min-create-rev=4 --max-create-rev=3", "/a /b --prefix", "/a --prefix --from-key", "/a --order=up",
		}
		for n, line := range lines {
			formats := []string{"get -w json ", "get -w simple "}
			if testing.Short() && n >= 10 {
				formats = formats[:1]
			}
			for _, format := range formats {
				got, succeeds := c.printed(h.RusdctlBin(), format+line)
				want, should := c.printed(h.EtcdctlBin(), format+line)
				same(c.t, format+line, fmt.Sprintln(succeeds, got), fmt.Sprintln(should, want))
			}
		}
		same(c.t, "the count", c.run("get /a/ --prefix --count-only", 0), "701\n")
	})
}

// Two servers with the same history give the same responses, but for their IDs.
func TestPutAndDelPrintWhatEtcdctlPrints(t *testing.T) {
	ours := startTenants(t, ofRusd())
	server := h.Need(h.Start(ofRusd()))(t)
	defer server.Close()
	theirs := tenants{h.Connect(t, server, ""), t, server, ours.dir}
	play := func(c tenants, program, line string) string {
		out, succeeds := c.printed(program, line)
		header := h.Must(c.Client.Get(c.Ctx, "any")).Header
		ids := strings.NewReplacer(fmt.Sprint(header.ClusterId), "CLUSTER", fmt.Sprint(header.MemberId), "MEMBER")
		return fmt.Sprintln(succeeds, ids.Replace(out), c.state())
	}
	for _, c := range []tenants{ours, theirs} {
		h.Must(pb.NewLeaseClient(c.Client.ActiveConnection()).LeaseGrant(c.Ctx, &pb.LeaseGrantRequest{ID: 0x1f, TTL: 3600}))
	}
	for _, format := range []string{"-w simple ", "-w json "} {
		for _, line := range []string{
			"put /a 1 --prev-kv", "put /a '' --prev-kv", "put /a --prev-kv -- -1", `put /b < <(printf 'x\0\377\n')`, "put /c </dev/null",
			"put /b --ignore-value --lease=1f --prev-kv --hex", "put /b 2 --ignore-lease --prev-kv", "put /b 3 --ignore-value",
			"put /c 1 --lease=2f", "put /c 1 --lease=zz", "put '' 1", `put $'/d\xff' 1`, "put /e 1", "put /f 1", "del /absent", "del /e",
			"del /a /c --range --prev-kv", "del /d --prefix --prev-kv", "del /a /b --prefix", "del '' --from-key --prev-kv",
		} {
			same(t, format+line, play(ours, h.RusdctlBin(), format+line), play(theirs, h.EtcdctlBin(), format+line))
		}
	}
	ours.run("del /a /b", 0, "Ctrl-C cancels it")
	ours.run("member list", 2, "etcdctl member")
	ours.run("snapshot restore file", 2, "rusdutl snapshot restore")
}

func TestWatchPrintsWhatEtcdctlPrints(t *testing.T) {
	onRusdAndEtcd(t, func(c tenants) {
		c.set("/a/1=old", "/b=outside")
		c.set("/a/1=\"\x01\t\xff\\é", "/a/2=")
		c.set("/a/1", "/a/end=end")
		for line, end := range map[string]string{
			"watch /a/ --prefix --rev=1 --prev-kv":                  "end\nend\n",
			"watch /a/ /a0 --rev=3 --hex":                           "\\x64\n\\x65\\x6e\\x64\n",
			"watch /a/ --prefix --rev=2 --prev-kv -w json":          "\"}\n",
			"watch /a/1 --rev=3 -- sh -c 'env | grep ^ETCD_W|sort'": "DELETE\"\nETCD_WATCH_KEY=\"/a/1\"\nETCD_WATCH_REVISION=4\nETCD_WATCH_VALUE=\"\"\n",
		} {
			same(c.t, line, c.background(line).until(end), c.start(h.EtcdctlBin(), `exec "$0" `+line).until(end))
		}
		c.compact()
		interact := func(program, format, end string) string {
			j := c.start(program, `exec "$0" watch -i -w `+format)
			fmt.Fprintln(j.in, `watch "compacted" --rev 5`)
			j.until(end)
			fmt.Fprintln(j.in, "progress")
			j.until("progress notify: 5\n")
			return j.until(map[string]string{"simple": end, "json": `null,"CompactRevision":0,"Canceled":false,"Created":false,"CancelReason":""}` + "\n"}[format])
		}
		for format, end := range map[string]string{"simple": "compacted\n\n", "json": "}\n"} {
			same(c.t, "-i", interact(h.RusdctlBin(), format, end), interact(h.EtcdctlBin(), format, end))
		}
		want, _ := c.printed(h.EtcdctlBin(), "watch /a/1 --rev=2 -w json")
		same(c.t, "compacted", c.background("watch /a/1 --rev=2 -w json").ends(2, "history before 5 has been compacted"), want)
		c.run("watch compacted --rev=5 -- false", 2, "false has failed")
	})
}

func TestWatchResumesUnlessHistoryIsMissingOrTheClusterHasChanged(t *testing.T) {
	c := startTenants(t, ofRusd())
	// meanwhile restarts the member and changes it, while the watch cannot reconnect.
	meanwhile := func(j *job, change func()) {
		c.awaitWatchers(1)
		c.set("/a/1=" + fmt.Sprint(c.revision()))
		j.until("PUT\n/a/1\n")
		h.Check(t, j.cmd.Process.Signal(syscall.SIGSTOP))
		c.server.Kill()
		change()
		h.Check(t, j.cmd.Process.Signal(syscall.SIGCONT))
	}
	restart := func() { h.Check(t, c.server.Respawn()); c.Contents = h.Connect(t, c.server, "") }
	j := c.background("watch /a/ --prefix")
	meanwhile(j, func() { restart(); c.set("/a/2=missed"); c.set("/a/1") })
	c.set("/a/3=end")
	same(t, "the events", j.until("end\n"), "PUT\n/a/1\n1\nPUT\n/a/2\nmissed\nDELETE\n/a/1\n\nPUT\n/a/3\nend\n")
	j.seen = ""
	meanwhile(j, func() { restart(); c.set("/a/2=lost"); c.compact() })
	j.ends(2, "has been compacted")

	c.awaitWatchers(0)
	for _, token := range []string{"etcd-cluster", "other"} {
		j = c.background("watch /a/ --prefix")
		meanwhile(j, func() {
			h.Check(t, os.RemoveAll(c.server.DataDir()))
			c.server.AddFlags("--initial-cluster-token=" + token)
			restart()
		})
		j.ends(2, map[string]string{"etcd-cluster": "it is at revision 1", "other": "it is in cluster"}[token])
		h.Check(t, lacks(j.stderr.String(), "the cluster has changed"))
	}
}

// The first page is larger than a pipe, so the command waits there for the test.
// sharedWatches answers as etcd's gRPC proxy does when it already watches the key for another client.
type sharedWatches struct{ pb.UnimplementedWatchServer }

func (sharedWatches) Watch(stream pb.Watch_WatchServer) error {
	revision := h.Must(stream.Recv()).GetCreateRequest().StartRevision
	stream.Send(&pb.WatchResponse{Header: &pb.ResponseHeader{Revision: revision}, Created: true})
	for _, cluster := range []uint64{7, 8} {
		event := &mvccpb.Event{Kv: &mvccpb.KeyValue{Key: []byte("k"), Value: fmt.Append(nil, cluster), ModRevision: revision}}
		stream.Send(&pb.WatchResponse{Header: &pb.ResponseHeader{ClusterId: cluster, Revision: revision}, Events: []*mvccpb.Event{event}})
	}
	<-stream.Context().Done()
	return nil
}

func TestWatchTakesTheClusterIDOfAProxyAsUnknown(t *testing.T) {
	needRusdctl(t)
	listener, server := h.Must(net.Listen("tcp", "127.0.0.1:0")), grpc.NewServer()
	pb.RegisterWatchServer(server, sharedWatches{})
	go server.Serve(listener)
	defer server.Stop()
	c := tenants{h.Contents{Ctx: t.Context()}, t, &h.Server{Addr: listener.Addr().String()}, t.TempDir()}
	same(t, "the events", c.background("watch k --rev=5").ends(2, "it is in cluster 8, not 7"), "PUT\nk\n7\n")
}

func TestALongReadHasOneRevisionOrFails(t *testing.T) {
	onRusdAndEtcd(t, func(c tenants) {
		c.Put(c.t, 100, 4000)
		want := c.run("get /k/ --prefix", 0)
		paused := func(flags string) *job {
			j := c.background("get /k/ --prefix " + flags)
			j.until("/k/")
			return j
		}
		changed, restarted, compacted, lost := paused(""), paused(""), paused(""), paused("--command-timeout=5s")
		c.set("/k/00000099=new", "/k/z=new")
		same(c.t, "after a write", changed.ends(0, ""), want)
		c.server.Kill()
		lost.ends(2, "is incomplete after 64 keys")
		h.Check(c.t, c.server.Respawn())
		same(c.t, "after a restart", restarted.ends(0, ""), want)
		c.Contents = h.Connect(c.t, c.server, "")
		c.compact()
		compacted.ends(2, "has been compacted")

		closed := c.start(h.RusdctlBin(), `"$0" get /k/ --prefix | head -c3`)
		same(c.t, "a closed pipe", closed.ends(141, "")+closed.stderr.String(), "/k/")
		c.run("get /k/ --prefix >/dev/full", 2, "No space left")
	})
}

// The relay cuts the first connection in the middle of the stream that follows the first page.
func TestALongReadContinuesAfterItsStreamBreaks(t *testing.T) {
	onRusdAndEtcd(t, func(c tenants) {
		c.Put(c.t, 300, 4000)
		relay := h.Must(net.Listen("tcp", "127.0.0.1:0"))
		defer relay.Close()
		go func() {
			client, member := h.Must(relay.Accept()), h.Must(net.Dial("tcp", c.server.Addr))
			go io.Copy(member, client)
			io.CopyN(client, member, 700_000)
			client.Close()
			member.Close()
			forwardUntilClosed(relay, c.server.Addr)
		}()
		want, _ := c.printed(h.EtcdctlBin(), "get /k/ --prefix -w json")
		same(c.t, "the keys", c.background("get /k/ --prefix -w json --endpoints="+relay.Addr().String()).ends(0, ""), want)
	})
}

func TestATerminalGetsNoControlCharactersAndIsAskedForThePassword(t *testing.T) {
	c := startTenants(t, ofRusd())
	c.set("/k/\x1b=a\x1b[2J\r\u009b\xff\\é")
	const shown = `/k/\u001b` + "\r\n" + `a\u001b[2J\u000d\u009b\xff\é` + "\r\n"
	same(t, "get", c.onTerminal("$P get /k/ --prefix").ends(0, ""), shown)
	c.EnableAuth(t)
	c.run("get /k/ --user=root", 2, "needs a password")
	j := c.onTerminal("echo piped | $P put /k/2 --user=root")
	j.until("Password: ")
	fmt.Fprintln(j.in, "secret")
	h.Check(t, lacks(j.ends(0, ""), "OK"))
	c.run("get /k/ --prefix --user=reader:secret", 0, "piped")
	c.run("watch /other --user=reader:secret", 2, "permission denied")
	c.run("put /k/2 3 --user=reader:secret", 2, "permission denied")
	j = c.onTerminal("$P enable-auth --user=root")
	j.until("Password: ")
	fmt.Fprintln(j.in, "secret")
	j.until("again: ")
	fmt.Fprintln(j.in, "secert")
	h.Check(t, lacks(j.ends(2, ""), "the passwords differ"))
}

func TestScriptsForEtcdctlLogInAlike(t *testing.T) {
	c := startTenants(t, ofRusd())
	c.set("/k/1=a")
	c.EnableAuth(t)
	token := h.Need(c.Client.Authenticate(c.Ctx, "root", "secret"))(t).Token
	for _, line := range []string{
		"ETCDCTL_AUTH_JWT_TOKEN=" + token + ` "$0" get /k/1`,
		`echo secret | "$0" get /k/1 --user=root`,
		`echo secret | "$0" put /k/1 a --prev-kv --user=root`,
		`ETCDCTL_HEX=true ETCDCTL_ENDPOINTS=$ETCDCTL_ENDPOINTS, "$0" get /k/1 --user=root:secret`,
	} {
		want := strings.TrimPrefix(c.start(h.EtcdctlBin(), line).ends(0, ""), "Password: \n")
		same(t, line, c.start(h.RusdctlBin(), line).ends(0, ""), want)
	}
	for _, reader := range []string{"put /k/2", "import -", "import /dev/stdin", "watch -i", "rollback /k/ --to-revision=2"} {
		c.start(h.RusdctlBin(), `"$0" --user=root `+reader+" <<<secret").ends(2, "uses standard input for something else")
	}
	c.run("get /k/ --prefix --auth-jwt-token=stale.1", 2, "invalid auth token")
}

func TestCommandsAcceptUnixSockets(t *testing.T) {
	needRusdctl(t)
	// The path of a socket has about 100 bytes at most.
	dir := h.Must(os.MkdirTemp("", "s"))
	defer os.RemoveAll(dir)
	cert := h.NewAuthority(t, "ca").Issue(t, "member")
	plain, secure := "unix://"+dir+"/plain", "unixs://"+dir+"/localhost:1"
	server := h.Need(h.Launch(ofRusd(append(cert.Flags(""), "--listen-client-urls="+plain+","+secure, "--advertise-client-urls="+plain)...)))(t)
	defer server.Close()
	c := tenants{h.Contents{Ctx: t.Context()}, t, server, dir}
	// The first command waits for the member to start.
	c.run("put a 1 --endpoints="+plain, 0, "OK")
	c.run("get a --endpoints=unix:plain", 0, "a 1")
	c.run(fmt.Sprintf("get a --endpoints=%s --cacert=%s --cert=%s --key=%s", secure, cert.Root.CertFile, cert.CertFile, cert.KeyFile), 0, "a 1")
	c.run("doctor --endpoints="+plain, 0, "healthy")
	c.run("usage --endpoints="+plain, 0)
}

func TestSnapshotSavePrintsWhatEtcdctlPrints(t *testing.T) {
	onRusdAndEtcd(t, func(c tenants) {
		c.Put(c.t, 100, 4000)
		want, _ := c.printed(h.EtcdctlBin(), "snapshot save s.db")
		c.set("/newer=1")
		same(c.t, "the output", c.run("snapshot save s.db", 0), want)
		status, _ := c.printed(h.EtcdutlBin(), "snapshot status s.db -w json")
		h.Check(c.t, lacks(status, fmt.Sprintf(`"revision":%d,`, c.revision())))
		same(c.t, "the mode", h.Must(os.Stat(filepath.Join(c.dir, "s.db"))).Mode().String(), "-rw-------")
		h.Check(c.t, os.Symlink("s.db", filepath.Join(c.dir, "link")))
		c.run("snapshot save link", 2, "not a regular file")
		c.hasFiles("link", "s.db")
	})
}

func TestSnapshotSaveOfASurvivorNeedsItsFlag(t *testing.T) {
	needRusdctl(t)
	cluster := h.Need(h.StartCluster([]h.Options{ofRusd(), ofRusd()}))(t)
	defer cluster.Close()
	cluster.Members[1].Kill()
	c := tenants{h.Contents{Ctx: t.Context()}, t, cluster.Members[0].Server, t.TempDir()}
	c.run("snapshot save s.db --command-timeout=1s", 2, "--serializable")
	c.hasFiles()
	c.run("snapshot save s.db --serializable", 0, "Snapshot saved at s.db")
	h.Check(t, lacks(cluster.Members[0].LogTail(1000), "asked for a serializable snapshot"))
	c.run("get a --consistency=s", 0)
}

// halfSnapshots sends the start of each snapshot, and ends it when the test says so.
type halfSnapshots struct {
	pb.UnimplementedMaintenanceServer
	sent chan chan struct{}
}

func (s halfSnapshots) Snapshot(_ *pb.SnapshotRequest, stream pb.Maintenance_SnapshotServer) error {
	stream.Send(&pb.SnapshotResponse{Blob: bytes.Repeat([]byte{1}, 8192+32)})
	end := make(chan struct{})
	s.sent <- end
	select {
	case <-end:
	case <-stream.Context().Done():
	}
	return nil
}

func TestAFailedSnapshotSaveLeavesTheOldFileAndNoOther(t *testing.T) {
	needRusdctl(t)
	listener, server, member := h.Must(net.Listen("tcp", "127.0.0.1:0")), grpc.NewServer(), halfSnapshots{sent: make(chan chan struct{})}
	pb.RegisterMaintenanceServer(server, member)
	go server.Serve(listener)
	defer server.Stop()
	c := tenants{h.Contents{Ctx: t.Context()}, t, &h.Server{Addr: listener.Addr().String()}, t.TempDir()}
	path := filepath.Join(c.dir, "s.db")
	h.Check(t, os.WriteFile(path, []byte("old"), 0o600))
	const save = `exec env --default-signal=HUP "$0" snapshot save s.db --serializable`
	faults := map[string]func(j *job, end chan struct{}){
		"1 damage":      func(j *job, end chan struct{}) { close(end); j.ends(2, "wrong checksum") },
		"2 a full disk": func(j *job, _ chan struct{}) { j.ends(2, "cannot write s.db: File too large") },
		"3 Ctrl-C":      func(j *job, _ chan struct{}) { j.cmd.Process.Signal(os.Interrupt); j.ends(130, "s.db was not written") },
		"4 a hangup": func(j *job, _ chan struct{}) {
			j.cmd.Process.Signal(syscall.SIGHUP)
			j.ends(129, "s.db was not written")
		},
		"5 under nohup": func(j *job, end chan struct{}) {
			j.cmd.Process.Signal(syscall.SIGHUP)
			close(end)
			j.ends(2, "wrong checksum")
		},
		"6 a lost member": func(j *job, _ chan struct{}) { server.Stop(); j.ends(2, "No snapshot was saved") },
	}
	for _, name := range slices.Sorted(maps.Keys(faults)) {
		line := save
		if strings.HasSuffix(name, "disk") {
			line = "trap '' XFSZ; ulimit -f 1; " + save
		} else if strings.HasSuffix(name, "nohup") {
			line = strings.Replace(save, "--default-signal", "--ignore-signal", 1)
		}
		j := c.start(h.RusdctlBin(), line)
		faults[name](j, <-member.sent)
		c.hasFiles("s.db")
		same(t, name, string(h.Must(os.ReadFile(path))), "old")
	}
}

func TestAHangupLeavesNoScratchDirectoryOfRusdutl(t *testing.T) {
	c := startTenants(t, ofRusd())
	c.run("snapshot save s.db", 0)
	// Standard output is full, so the export waits at its report, before it deletes its scratch directory.
	const fill = "dd if=/dev/zero of=/dev/stdout oflag=nonblock bs=4096 2>/dev/null; "
	j := c.start(h.RusdutlBin(), fill+`exec env --default-signal=HUP "$0" snapshot export s.db copy.db`)
	h.Check(t, h.Until(h.Patience, func() error { _, err := os.Stat(filepath.Join(c.dir, "copy.db")); return err }))
	same(t, "scratch directories", fmt.Sprint(len(h.Must(filepath.Glob(c.dir+"/rusdutl-*/*"))) > 0), "true")
	h.Check(t, j.cmd.Process.Signal(syscall.SIGHUP))
	j.cmd.Wait()
	same(t, "the exit status", fmt.Sprint(j.cmd.ProcessState.ExitCode()), "129")
	c.hasFiles("copy.db", "s.db")
}

func TestAnAbsentServerAndThePeerPortGetAHint(t *testing.T) {
	onRusdAndEtcd(t, func(c tenants) {
		for _, line := range []string{"get a", "usage"} {
			c.run(line+" --dial-timeout=1s --endpoints=unix://absent", 2, "Hint: no server listens there")
			c.run(line+" --endpoints="+c.server.PeerURL, 2, "Hint: check that --endpoints has a client URL")
		}
	})
}
