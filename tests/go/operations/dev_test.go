package operations

import (
	"bufio"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	h "rusd/tests/harness"
)

// devCommand runs in a process group that ends with the test. It finds rusd on the PATH, and has tmp as its TMPDIR.
func devCommand(t *testing.T, tmp, program string, args ...string) *exec.Cmd {
	if h.SelfCheck() {
		t.Skip("etcd has no --dev")
	}
	cmd := exec.Command(program, args...)
	cmd.Env = append(h.CleanEnv(), "TMPDIR="+tmp, "PATH="+filepath.Dir(h.SubjectBin())+":"+os.Getenv("PATH"))
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	t.Cleanup(func() {
		if cmd.Process != nil {
			_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL)
			_ = cmd.Wait()
		}
	})
	return cmd
}

func firstLine(t *testing.T, cmd *exec.Cmd) string {
	stdout := h.Need(cmd.StdoutPipe())(t)
	h.Check(t, cmd.Start())
	return strings.TrimSpace(h.Need(bufio.NewReader(stdout).ReadString('\n'))(t))
}

func devDirectories(tmp string) []string { return h.Must(filepath.Glob(tmp + "/rusd-dev-*")) }

// mustBeNew writes to the server, which must be empty and advertise this URL.
func mustBeNew(t *testing.T, url string) (cluster uint64) {
	conn := h.Need(h.Dial(strings.TrimPrefix(url, "http://")))(t)
	defer conn.Close()
	put := h.Need(pb.NewKVClient(conn).Put(t.Context(), &pb.PutRequest{Key: []byte("k")}))(t)
	members := h.Need(pb.NewClusterClient(conn).MemberList(t.Context(), &pb.MemberListRequest{}))(t).Members
	if put.Header.Revision != 2 || len(members) != 1 || strings.Join(members[0].ClientURLs, ",") != url {
		t.Errorf("%s: revision %d, members %v", url, put.Header.Revision, members)
	}
	return put.Header.ClusterId
}

func TestDevServersShareNothingAndLeaveNothing(t *testing.T) {
	tmp := t.TempDir()
	killed := devCommand(t, tmp, h.SubjectBin(), "--dev")
	firstLine(t, killed)
	h.Check(t, killed.Process.Kill())
	_ = killed.Wait()
	abandoned := devDirectories(tmp)[0]
	h.Check(t, exec.Command("cp", "-a", abandoned, tmp+"/rusd-dev-of-a-user").Run())
	clusters := sync.Map{}
	servers := make([]*exec.Cmd, h.Size(4, 50))
	var started sync.WaitGroup
	for n := range servers {
		servers[n] = devCommand(t, tmp, h.SubjectBin(), "--dev")
		started.Go(func() {
			if _, isShared := clusters.LoadOrStore(mustBeNew(t, firstLine(t, servers[n])), n); isShared {
				t.Error("two servers have one cluster ID")
			}
		})
	}
	started.Wait()
	h.Check(t, h.UntilCount(h.Patience, "directories removed", 1, func() int64 {
		return int64(1 - len(h.Must(filepath.Glob(abandoned))))
	}))
	if found := devDirectories(tmp); len(found) != len(servers)+1 {
		t.Errorf("%d servers have %v", len(servers), found)
	}
	for n, server := range servers {
		h.Check(t, server.Process.Signal([]syscall.Signal{syscall.SIGTERM, syscall.SIGINT}[n%2]))
		_ = server.Wait()
	}
	if found := devDirectories(tmp); len(found) != 1 || !strings.HasSuffix(found[0], "of-a-user") {
		t.Errorf("left: %v", found)
	}
}

func TestDevKeepsItsCertificatesWithItsDataAndSparesDataThatIsWanted(t *testing.T) {
	tmp := t.TempDir()
	killed := devCommand(t, tmp, h.SubjectBin(), "--dev", "--auto-tls", "--listen-client-urls=https://127.0.0.1:0")
	killed.Dir = tmp
	firstLine(t, killed)
	h.Check(t, killed.Process.Kill())
	_ = killed.Wait()
	directory := devDirectories(tmp)[0]
	h.Need(os.Stat(directory + "/data/fixtures/client/key.pem"))(t)
	if files := h.Need(os.ReadDir(tmp))(t); len(files) != 1 {
		t.Errorf("it has written %v", files)
	}
	free := "http://127.0.0.1:0"
	keeper := devCommand(t, tmp, h.SubjectBin(), "--data-dir="+directory+"/data", "--log-outputs=stdout",
		"--listen-client-urls="+free, "--advertise-client-urls="+free, "--listen-peer-urls="+free)
	stdout := h.Need(keeper.StdoutPipe())(t)
	h.Check(t, keeper.Start())
	h.Need(bufio.NewReader(stdout).ReadString('\n'))(t)
	if marks := h.Must(filepath.Glob(directory + "/throwaway*")); len(marks) != 0 {
		t.Errorf("a later --dev would delete it: %v", marks)
	}
}

func TestDevStopsAtAHangupUnlessThatWasIgnored(t *testing.T) {
	tmp := t.TempDir()
	ignoring := devCommand(t, tmp, "env", "--ignore-signal=HUP", h.SubjectBin(), "--dev", "--log-outputs="+tmp+"/log")
	url := firstLine(t, ignoring)
	h.Check(t, ignoring.Process.Signal(syscall.SIGHUP))
	await(t, "reloaded the configuration", func() string { return read(tmp + "/log") })
	mustBeNew(t, url)
	// A foreign file keeps the directory at a normal stop too.
	directory := devDirectories(tmp)[0]
	h.Check(t, os.WriteFile(directory+"/data/saved.db", nil, 0o600))
	h.Check(t, ignoring.Process.Signal(syscall.SIGTERM))
	_ = ignoring.Wait()
	contains(t, read(tmp+"/log"), "has not made "+directory+"/data/saved.db")
	h.Need(os.Stat(directory + "/data/member/FORMAT"))(t)

	for _, engine := range []string{"store", "redb", "sled"} {
		server := devCommand(t, tmp, "env", "--default-signal=HUP", h.SubjectBin(), "--dev", "--storage-engine="+engine,
			"--auto-tls", "--peer-auto-tls")
		mustBeNew(t, firstLine(t, server))
		h.Check(t, server.Process.Signal(syscall.SIGHUP))
		_ = server.Wait()
		if left := devDirectories(tmp); len(left) != 1 || left[0] != directory {
			t.Errorf("%s has left %v", engine, left)
		}
	}
}

const stillStarting = "rusd is still starting"

func TestAStartThatWaitsShowsItsLogOnATerminal(t *testing.T) {
	t.Parallel()
	ports := h.Need(h.FreePorts(3))(t)
	command := fmt.Sprintf("stty rows 24 cols 80; exec rusd --name=a --auto-membership --listen-client-urls=%[1]s%[2]d"+
		" --advertise-client-urls=%[1]s%[2]d --listen-peer-urls=%[1]s%[3]d --initial-advertise-peer-urls=%[1]s%[3]d"+
		" --initial-cluster=a=%[1]s%[3]d,absent=%[1]s%[4]d", "http://127.0.0.1:", ports[0], ports[1], ports[2])
	cmd := devCommand(t, t.TempDir(), "script", "--quiet", "--flush", "--command", command, "screen")
	cmd.Dir, cmd.Env = t.TempDir(), append(cmd.Env, "SHELL=/bin/sh")
	keyboard := h.Need(cmd.StdinPipe())(t)
	h.Check(t, cmd.Start())
	for _, part := range []string{stillStarting, "starting an etcd server", "lacks absent at"} {
		await(t, part, func() string { return read(cmd.Dir + "/screen") })
	}
	h.Need(keyboard.Write([]byte{3}))(t)
	_ = cmd.Wait()
}

func TestATerminalWithASizeAndDevGetAQuietStart(t *testing.T) {
	ports := h.Need(h.FreePorts(2))(t)
	shipped := fmt.Sprintf("exec rusd --config %s/config/rusd.toml --listen-client-urls=http://127.0.0.1:%d"+
		" --advertise-client-urls=http://127.0.0.1:%[2]d --listen-peer-urls=http://127.0.0.1:%d", h.Root(), ports[0], ports[1])
	for command, isReadable := range map[string]bool{
		"stty rows 24 cols 80; " + shipped:                        true,
		"stty rows 0 cols 0; " + shipped:                          false,
		"stty rows 0 cols 0; exec rusd --dev":                     true,
		"stty rows 24 cols 80; exec rusd --dev --log-format=json": false,
	} {
		cmd := devCommand(t, t.TempDir(), "script", "--quiet", "--command", command+" --max-wals=1", "/dev/null")
		cmd.Dir, cmd.Env = t.TempDir(), append(cmd.Env, "SHELL=/bin/sh")
		keyboard, screen := h.Need(cmd.StdinPipe())(t), h.Need(cmd.StdoutPipe())(t)
		h.Check(t, cmd.Start())
		log, warnings := "", 0
		for lines := bufio.NewScanner(screen); lines.Scan(); {
			line := strings.TrimPrefix(lines.Text(), "^C")
			if strings.HasPrefix(line, "  Try ") || strings.Contains(line, `"msg":"serving the web console"`) {
				h.Need(keyboard.Write([]byte{3}))(t)
			}
			if log += line + "\n"; line != "" && !strings.HasPrefix(line, "http://") && json.Valid([]byte(line)) == isReadable {
				t.Errorf("%s: %s", command, line)
			}
			// A busy machine may be slow.
			if strings.Contains(line, " warn ") && !strings.Contains(line, "slow") && !strings.Contains(line, "took too long") {
				warnings++
			}
		}
		for part, isExpected := range map[string]bool{
			"Console   http://127.0.0.1:": isReadable, "--max-wals has no effect": true,
			"starting an etcd server": !isReadable, "on single port": !isReadable,
		} {
			isShownLate := part == "starting an etcd server" && strings.Contains(log, stillStarting)
			if strings.Contains(log, part) != isExpected && !isShownLate || warnings > 1 {
				t.Errorf("%s: %d warnings, and %q should be there: %v\n%s", command, warnings, part, isExpected, log)
			}
		}
	}
}

// recipe is the first block in this language on the page about testing.
func recipe(language string) []byte {
	page := h.Must(os.ReadFile(filepath.Join(h.Root(), "docs/reference/testing.md")))
	return regexp.MustCompile("(?s)```" + language + "\n(.*?)```").FindSubmatch(page)[1]
}

func runRecipe(t *testing.T, files map[string][]byte, script string, env ...string) (dir string) {
	dir = t.TempDir()
	for name, content := range files {
		h.Check(t, os.WriteFile(filepath.Join(dir, name), content, 0o600))
	}
	cmd := devCommand(t, t.TempDir(), "bash", "-e", "-c", script)
	cmd.Dir, cmd.Env = dir, append(cmd.Env, env...)
	if output, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, output)
	}
	return dir
}

func TestTheRecipesForTestsRun(t *testing.T) {
	t.Run("go", func(t *testing.T) {
		files := map[string][]byte{"app_test.go": recipe("go")}
		runRecipe(t, files, `go -C "$ROOT/tests/go" test -vet=off -v "$PWD/app_test.go" | grep 'PASS: TestGreeting'`, "ROOT="+h.Root())
	})
	t.Run("python", func(t *testing.T) {
		runRecipe(t, map[string][]byte{"app.py": recipe("python")}, "python3 -m unittest app.Greeting.test_put", "no_proxy=*")
	})
	t.Run("rust", func(t *testing.T) {
		files := map[string][]byte{"app.rs": recipe("rust")}
		runRecipe(t, files, `(cd "$ROOT" && rustc --edition=2024 --test -o "$OLDPWD/app" "$OLDPWD/app.rs"); ./app`, "ROOT="+h.Root())
	})
	t.Run("job", func(t *testing.T) {
		_, script, _ := strings.Cut(string(recipe("yaml")), "run: |\n")
		variables := h.Need(os.ReadFile(runRecipe(t, nil, script, "GITHUB_ENV=variables") + "/variables"))(t)
		mustBeNew(t, strings.TrimSpace(strings.TrimPrefix(string(variables), "ETCDCTL_ENDPOINTS=")))
	})
}

const envtest = `package app

import (
	"testing"

	core "k8s.io/api/core/v1"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/envtest"
)

func TestNamespace(t *testing.T) {
	environment := &envtest.Environment{}
	config, err := environment.Start()
	if err != nil {
		t.Fatal(err)
	}
	defer environment.Stop()
	api, err := client.New(config, client.Options{})
	if err == nil {
		err = api.Create(t.Context(), &core.Namespace{ObjectMeta: meta.ObjectMeta{Name: "app"}})
	}
	if err != nil {
		t.Fatal(err)
	}
}
`

func TestEnvtestRunsOnRusd(t *testing.T) {
	if testing.Short() {
		t.Skip("compiles Kubernetes' client; needs `scripts/tools.sh helm`")
	}
	setup := "go mod init app; go get sigs.k8s.io/controller-runtime@v0.22.1; go mod tidy\n"
	assets := "KUBEBUILDER_ASSETS=" + filepath.Join(h.Root(), "target/helm/bin")
	runRecipe(t, map[string][]byte{"app_test.go": []byte(envtest)}, setup+string(recipe("sh")), assets)
}
