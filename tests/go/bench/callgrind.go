package main

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strconv"
	"strings"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"rusd/tests/harness"
)

// baselineLibc makes glibc choose the same memcpy, memset and memcmp on every
// x86-64 CPU.
const baselineLibc = "GLIBC_TUNABLES=glibc.cpu.hwcaps=-AVX512F,-AVX512VL,-AVX2,-AVX,-AVX_Fast_Unaligned_Load,-SSSE3,-SSE4_1,-SSE4_2,-ERMS,-FSRM"

// counts are the work of one thread, or of one request.
type counts struct{ instructions, allocations float64 }

// plus adds a multiple of other counts.
func (c counts) plus(factor float64, other counts) counts {
	return counts{c.instructions + factor*other.instructions, c.allocations + factor*other.allocations}
}

// profiled is a server that runs under callgrind, on one CPU and therefore
// with one gRPC thread.
type profiled struct {
	*harness.Server
	// dir takes the profiles, one for each dump and thread.
	dir   string
	dumps int
}

func startProfiled(opts harness.Options, dir string) (*profiled, error) {
	cpu, err := allowedCPU()
	if err := first(err, disableGetAuxv()); err != nil {
		return nil, err
	}
	opts.Under = []string{
		// A run that waits for the CPU has more timer wake-ups for each request. Without the privilege, nice only warns.
		"nice", "-n", "-20",
		"env", baselineLibc, "taskset", "-c", strconv.Itoa(cpu),
		"valgrind", "--tool=callgrind", "--instr-atstart=no", "--separate-threads=yes", "--dump-line=no",
		"--dump-instr=yes", "--compress-strings=no", "--read-inline-info=no", "--fair-sched=yes",
		// The number of ticks depends on how long a run takes. See actors/messages/src/transport/ticker.rs.
		"--toggle-collect=*::run_ticker*", "--toggle-collect=*::set_ticker", "--toggle-collect=*::wake_ticker", "--collect-atstart=yes",
		"--callgrind-out-file=" + filepath.Join(dir, "callgrind"), "--vgdb-prefix=" + filepath.Join(dir, "vgdb"),
	}
	srv, err := harness.Start(opts)
	if err != nil {
		return nil, err
	}
	p := &profiled{Server: srv, dir: dir}
	if _, err := p.command("instrumentation", "on"); err != nil {
		srv.Close()
		return nil, err
	}
	return p, nil
}

// disableGetAuxv makes prctl(PR_GET_AUXV) fail in this process and its children,
// as it does before Linux 6.4. Valgrind 3.19 unmaps the vDSO but lets that call
// return its address, and rustix crashes when it reads it. After the error,
// rustix reads /proc/self/auxv, which valgrind emulates.
func disableGetAuxv() error {
	if unix.Prctl(unix.PR_GET_AUXV, 0, 0, 0, 0) != nil {
		return nil
	}
	const load, skipUnless, ret = unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, unix.BPF_JMP | unix.BPF_JEQ, unix.BPF_RET
	const numberAt, firstArgumentAt = 0, 16
	filter := []unix.SockFilter{
		{Code: load, K: numberAt}, {Code: skipUnless, K: unix.SYS_PRCTL, Jf: 3},
		{Code: load, K: firstArgumentAt}, {Code: skipUnless, K: unix.PR_GET_AUXV, Jf: 1},
		{Code: ret, K: unix.SECCOMP_RET_ERRNO | uint32(unix.EINVAL)},
		{Code: ret, K: unix.SECCOMP_RET_ALLOW},
	}
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		return os.NewSyscallError("prctl", err)
	}
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	if _, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, unix.SECCOMP_FILTER_FLAG_TSYNC, uintptr(unsafe.Pointer(&program))); errno != 0 {
		return os.NewSyscallError("seccomp", errno)
	}
	return nil
}

func allowedCPU() (int, error) {
	var allowed unix.CPUSet
	if err := unix.SchedGetaffinity(0, &allowed); err != nil {
		return 0, err
	}
	cpu := 0
	for !allowed.IsSet(cpu) {
		cpu++
	}
	return cpu, nil
}

// command sends a monitor command. The server polls for it, so ptrace is not
// needed.
func (p *profiled) command(words ...string) (string, error) {
	args := []string{"--vgdb-prefix=" + filepath.Join(p.dir, "vgdb"), "--max-invoke-ms=0", "--cmd-time-out=300", "--pid=" + strconv.Itoa(p.Pid())}
	defer p.keepAwake()()
	out, err := exec.Command("vgdb", append(args, words...)...).CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("vgdb %s: %w\n%s%s", strings.Join(words, " "), err, out, p.LogTail(20))
	}
	return string(out), nil
}

// keepAwake connects to the server again and again, because valgrind polls only while the server runs. The connections
// go to the peer port, whose thread is not counted.
func (p *profiled) keepAwake() (stop func()) {
	done := make(chan struct{})
	go func() {
		for {
			select {
			case <-done:
				return
			case <-time.After(20 * time.Millisecond):
				if conn, err := net.Dial("tcp", p.PeerURL[strings.LastIndex(p.PeerURL, "/")+1:]); err == nil {
					conn.Close()
				}
			}
		}
	}()
	return func() { close(done) }
}

var threadLine = regexp.MustCompile(`(?m)^Thread (\d+): status = .*\(lwpid (\d+)\)`)

// threadNames maps valgrind's thread numbers to names.
func (p *profiled) threadNames() (map[int]string, error) {
	out, err := p.command("v.info", "scheduler")
	if err != nil {
		return nil, err
	}
	names := map[int]string{}
	for _, match := range threadLine.FindAllStringSubmatch(out, -1) {
		// A thread may have exited since.
		if name, err := os.ReadFile(fmt.Sprintf("/proc/%d/task/%s/comm", p.Pid(), match[2])); err == nil {
			names[harness.Must(strconv.Atoi(match[1]))] = strings.TrimSpace(string(name))
		}
	}
	return names, nil
}

// during returns what the named threads do while run runs.
func (p *profiled) during(label string, names map[int]string, run func() error) (map[string]counts, error) {
	if _, err := p.command("zero"); err != nil {
		return nil, err
	}
	if err := run(); err != nil {
		return nil, err
	}
	if _, err := p.command("dump", label); err != nil {
		return nil, err
	}
	p.dumps++
	threads := map[string]counts{}
	for number, name := range names {
		profile, err := os.ReadFile(filepath.Join(p.dir, fmt.Sprintf("callgrind.%d-%02d", p.dumps, number)))
		if err != nil && !os.IsNotExist(err) {
			return nil, err
		}
		threads[name] = threads[name].plus(1, parseProfile(string(profile)))
	}
	return threads, nil
}

// allocates matches the entry points of mimalloc that Rust's allocator calls.
var allocates = regexp.MustCompile(`^mi_w?(malloc|zalloc|realloc)(_small|_aligned)?$`)

// parseProfile reads the totals of a profile in callgrind's format. The number after calls= includes the calls that were
// not collected. So allocations are counted by the cost of the call instruction, which is on the line before.
func parseProfile(profile string) (c counts) {
	var caller, callee, executed string
	for line := range strings.Lines(profile) {
		line = strings.TrimSpace(line)
		if name, ok := strings.CutPrefix(line, "fn="); ok {
			caller = name
		} else if name, ok := strings.CutPrefix(line, "cfn="); ok {
			callee = name
		} else if strings.HasPrefix(line, "calls=") && allocates.MatchString(callee) && !strings.HasPrefix(caller, "mi_") {
			var n float64
			fmt.Sscan(executed, &n)
			c.allocations += n
		} else if total, ok := strings.CutPrefix(line, "totals:"); ok {
			fmt.Sscan(total, &c.instructions)
		} else if !strings.Contains(line, "=") {
			_, executed, _ = strings.Cut(line, " ")
		}
	}
	return c
}
