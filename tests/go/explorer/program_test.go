package explorer

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"time"

	h "rusd/tests/harness"
)

// keepHistory lets a restored revision be compared with the model.
const keepHistory = "--bump-revision=0"

// program is one command line, with what rule 4 says about it.
type program struct {
	// name is the command without its arguments, for the kind of a violation.
	name string
	argv []string
	// reads is a directory that it must never change. writes is one that it must not change if it refuses.
	reads, writes string
	// isFresh says that writes is the new directory of a restore.
	isFresh bool
	// original is the fingerprint of writes before an interrupted attempt. A refusal may clean up after that attempt.
	original checksums
	// limit is the time after which signal interrupts it.
	limit  time.Duration
	signal syscall.Signal
}

type result struct {
	code           int
	stdout, stderr string
	// isInterrupted says that the explorer has sent it a signal.
	isInterrupted bool
}

func (r result) ok() bool { return r.code == 0 }

func (r result) String() string {
	return fmt.Sprintf("exit %d: %.700s", r.code, strings.Join(last(strings.Split(strings.TrimSpace(r.stdout+r.stderr), "\n"), 2), " | "))
}

func rusdutl(name string, args ...string) program {
	return program{name: name, argv: append(append([]string{h.RusdutlBin()}, strings.Fields(name)...), args...)}
}

func (w *world) rusdctl(name string, args ...string) program {
	return w.client(h.RusdctlBin(), w.members, name, args...)
}

func (w *world) client(bin string, members []*member, name string, args ...string) program {
	var endpoints []string
	for _, m := range members {
		endpoints = append(endpoints, m.ClientURL)
	}
	argv := append(append([]string{bin}, strings.Fields(name)...), "--endpoints="+strings.Join(endpoints, ","))
	if c := w.tls(); c != nil {
		argv = append(argv, "--cacert="+c.Root.CertFile, "--cert="+c.CertFile, "--key="+c.KeyFile)
	}
	return program{name: name, argv: append(argv, args...)}
}

// operate runs a program as an operator might: once, twice, or again after an interruption.
func (w *world) operate(t turn, p program) result {
	manner := pick(t, "once", "once", "twice", "interrupted")
	if manner == "interrupted" && !w.config.has("operator") {
		manner = "once"
	}
	if !w.isCalm() {
		// An operator does not wait for ever while a fault lasts.
		p.limit = attempt
	}
	if manner == "interrupted" {
		first := p
		p.original = fingerprint(p.writes)
		first.limit, first.signal = time.Duration(5+t.IntN(150))*time.Millisecond, pick(t, syscall.SIGINT, syscall.SIGTERM, syscall.SIGKILL)
		if r := w.run(first); r.ok() || !r.isInterrupted {
			return r
		}
	}
	r := w.run(p)
	// The interrupted restore may have finished its work.
	if manner == "interrupted" && p.isFresh && !r.ok() && !isMarked(p.writes) {
		h.Check(w.t, os.RemoveAll(p.writes))
		r = w.run(p)
	}
	if manner == "twice" && r.ok() && p.limit == 0 {
		w.run(p)
	}
	w.logf("%s, %s: %.300s", p.name, manner, r)
	return r
}

func isMarked(dir string) bool {
	_, err := os.Stat(dir + "/member/RESTORING")
	return err == nil
}

// run runs a program, and checks what holds for all of them.
func (w *world) run(p program) result {
	read, written, tmp := fingerprint(p.reads), fingerprint(p.writes), w.scratch("tmp")
	defer os.RemoveAll(tmp)
	limit := p.limit
	if limit == 0 {
		limit = max(patience, 3*time.Minute)
	}
	ctx, cancel := context.WithTimeout(w.t.Context(), limit)
	defer cancel()
	var stdout, stderr strings.Builder
	cmd := exec.CommandContext(ctx, p.argv[0], p.argv[1:]...)
	cmd.Dir, cmd.Env, cmd.Stdout, cmd.Stderr = w.dir, append(h.CleanEnv(), "TMPDIR="+tmp), &stdout, &stderr
	if p.signal != 0 {
		cmd.Cancel, cmd.WaitDelay = func() error { return cmd.Process.Signal(p.signal) }, patience
	}
	if err := cmd.Run(); cmd.ProcessState == nil && ctx.Err() == nil {
		w.t.Fatal(err)
	}
	r := result{cmd.ProcessState.ExitCode(), stdout.String(), stderr.String(), ctx.Err() != nil}

	if r.isInterrupted && p.limit == 0 {
		w.report(6, p.name+" does not end", "after %v: %s", limit, r)
	}
	if strings.Contains(r.stderr, "panicked at") {
		w.report(6, p.name+" panics", "%s", r)
	}
	if changes := read.changes(p.reads); changes != "" {
		w.report(4, p.name+" changes what it only reads", "%s; %s", changes, r)
	}
	if !r.ok() && !r.isInterrupted {
		// A full disk stops a command after it has opened the engine.
		if strings.Contains(r.stderr, "no space left") {
			written = written.withEnginesOf(p.writes)
		}
		// A refused restore marks a directory without data with this empty file.
		if sum, exists := fingerprint(p.writes)["member/RESTORING"]; exists && p.isFresh && sum == 0 {
			if len(written) == 0 {
				written["member/RESTORING"] = sum
			}
			if p.original != nil && len(p.original) == 0 {
				p.original = checksums{"member/RESTORING": sum}
			}
		}
		hasCleanedUp := p.original != nil && p.original.changes(p.writes) == ""
		if changes := written.changes(p.writes); changes != "" && !hasCleanedUp {
			w.report(4, p.name+" refuses and changes files", "%s; %s", changes, r)
		}
	}
	// Only a decrypted copy must be gone after a signal. A temporary engine has a name only while it is empty.
	const emptyEngineBytes = 8192
	decrypts := strings.Contains(strings.Join(p.argv, " "), "--backup-identity")
	if left, _ := h.DiskUse(tmp); left > 0 && !r.isInterrupted || left > emptyEngineBytes && decrypts {
		w.report(5, "a command leaves data in TMPDIR", "%s leaves %d bytes in %q; %s", p.name, left, last(filesIn(tmp), 3), r)
	}
	w.checkPrintedCommands(p.name, r.stdout, p.writes)
	return r
}

var printedDeletion = regexp.MustCompile(`\brm -rf? (.*)`)

// checkPrintedCommands has a shell expand each deletion that was printed, and deletes nothing.
func (w *world) checkPrintedCommands(name, output, dir string) {
	for _, match := range printedDeletion.FindAllStringSubmatch(output, -1) {
		words, err := exec.Command("sh", "-c", `printf '%s\n' `+match[1]).Output()
		for path := range strings.Lines(string(words)) {
			if err != nil || !strings.HasPrefix(filepath.Clean(path), dir+"/") {
				w.report(2, name+" prints a deletion of other files", "%q names %q", match[0], strings.TrimSpace(path))
			}
		}
	}
}
