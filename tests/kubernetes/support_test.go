// Package kubernetes runs control planes of Kubernetes, and its own tests of
// storage, on rusd and on etcd. scripts/k8s.sh builds and starts it.
//
// What fails here panics, and attempt makes an error of that: a wait tries
// again, and a failure on etcd fails no test.
package kubernetes

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"path/filepath"
	"reflect"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc/grpclog"

	"rusd/tests/harness"
)

// Members are killed here, and their clients need not tell of each call that fails.
func init() { grpclog.SetLoggerV2(grpclog.NewLoggerV2(io.Discard, io.Discard, io.Discard)) }

// patience bounds every wait. It is made for a machine that has other work.
const patience = 3 * time.Minute

// product is a server with the tool that restores its snapshots.
type product struct{ name, server, tool string }

var (
	etcd = product{"etcd", harness.EtcdBin(), harness.EtcdutlBin()}
	rusd = product{"rusd", harness.SubjectBin(), harness.RusdutlBin()}
)

// built is a program that scripts/k8s.sh has built.
func built(name string) string { return filepath.Join(harness.Root(), "target", "k8s", name) }

// shipped is one of the ready files that docs/guides/kubernetes.md offers.
func shipped(name string) string {
	return filepath.Join(harness.Root(), "packaging", "kubernetes", name)
}

// soon is the context of one call.
func soon() context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	time.AfterFunc(patience, cancel)
	return ctx
}

func ok(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](value T, err error) T { return harness.Must(value, err) }

func errorOf[T any](_ T, err error) error { return err }

func expect(holds bool, format string, args ...any) {
	if !holds {
		panic(fmt.Errorf(format, args...))
	}
}

func equal[T any](got, want T) {
	expect(reflect.DeepEqual(got, want), "got %.1000s, want %.1000s", fmt.Sprint(got), fmt.Sprint(want))
}

func refused(as func(error) bool, err error) { expect(as(err), "not the refusal expected: %v", err) }

// attempt returns what f panics with, and the lines that led there.
func attempt(f func()) (err error) {
	defer func() {
		failure := recover()
		if failure == nil {
			return
		}
		var lines []string
		for depth := range 20 {
			_, file, line, _ := runtime.Caller(depth)
			if file = filepath.Base(file); strings.HasSuffix(file, "_test.go") && file != "support_test.go" {
				lines = append(lines, fmt.Sprintf("%s:%d", file, line))
			}
		}
		err = fmt.Errorf("%v %v", failure, lines)
	}()
	f()
	return nil
}

// insist fails the test if f fails.
func insist(t testing.TB, f func()) {
	t.Helper()
	if err := attempt(f); err != nil {
		t.Fatal(err)
	}
}

// eventually repeats a look until it passes, less and less often.
func eventually(look func()) {
	for began := time.Now(); ; time.Sleep(min(20*time.Millisecond+time.Since(began)/8, time.Second)) {
		err := attempt(look)
		if err == nil {
			return
		}
		expect(time.Since(began) < patience, "after %v: %w", patience, err)
	}
}

// parallel calls f with each number below n, at most width at a time.
func parallel(n, width int, f func(int)) {
	errs, slots := make([]error, n), make(chan struct{}, width)
	var wg sync.WaitGroup
	for i := range n {
		slots <- struct{}{}
		wg.Go(func() {
			errs[i] = attempt(func() { f(i) })
			<-slots
		})
	}
	wg.Wait()
	ok(errors.Join(errs...))
}

// run returns the output of a program that has to succeed.
func run(program string, args ...string) string {
	output, err := exec.CommandContext(soon(), program, args...).CombinedOutput()
	expect(err == nil, "%s %v: %v\n%s", program, args, err, output)
	return string(output)
}

func tail(text string, lines int) string {
	all := strings.Split(text, "\n")
	return strings.Join(all[max(0, len(all)-lines):], "\n")
}
