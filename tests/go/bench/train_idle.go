package main

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"rusd/tests/harness"
)

// traceIdle prints the symbols of the functions that members run without clients. scripts/dist.sh links them first.
func traceIdle(args []string) error {
	fs := flag.NewFlagSet("trace-idle", flag.ExitOnError)
	duration := fs.Duration("duration", 15*time.Second, "for which the members idle")
	fs.Parse(args)
	// Callgrind slows a start about fiftyfold, and a timeout would fail the build at its very end.
	harness.StartTimeout = 10 * time.Minute
	dir := scratch(scratch("").TempDir())
	defer os.RemoveAll(string(dir))
	if err := disableGetAuxv(); err != nil {
		return err
	}
	// A single member's functions come first, so that it maps none of the others.
	single, errSingle := traceMembers(1, nil, dir.TempDir(), *duration)
	three, errThree := traceMembers(3, harness.NewAuthority(dir, "ca").Issue(dir, "root"), dir.TempDir(), *duration)
	if err := errors.Join(errSingle, errThree); err != nil {
		return err
	}
	isPrinted := map[string]bool{}
	for _, name := range slices.Concat(single, three) {
		if !isPrinted[name] {
			isPrinted[name] = true
			fmt.Println(name)
		}
	}
	return nil
}

// traceMembers starts a cluster under callgrind, restarts one member on its data, and answers the probes of an idle one.
func traceMembers(count int, certificate *harness.Certificate, dir string, duration time.Duration) ([]string, error) {
	opts := harness.Options{Bin: harness.SubjectBin(), TLS: certificate, Under: []string{
		"valgrind", "--tool=callgrind", "--demangle=no", "--compress-strings=no", "--separate-recs=1", "--show-below-main=yes",
		"--read-inline-info=no", "--fair-sched=yes", "--vgdb=no", "--callgrind-out-file=" + filepath.Join(dir, "%p"),
	}}
	cluster, err := harness.StartCluster(slices.Repeat([]harness.Options{opts}, count), "--election-timeout=5000")
	if err != nil {
		return nil, err
	}
	defer cluster.Close()
	restarted := cluster.Members[0]
	if err := errors.Join(restarted.Terminate(harness.Patience), restarted.Respawn()); err != nil {
		return nil, err
	}
	time.Sleep(duration)
	probe := http.Client{Timeout: harness.Patience, Transport: &http.Transport{TLSClientConfig: certificate.Client(), DisableKeepAlives: true}}
	for _, path := range []string{"/livez", "/readyz", "/health", "/metrics"} {
		response, err := probe.Get(restarted.ClientURL + path)
		if err == nil {
			err = errors.Join(errOf(io.Copy(io.Discard, response.Body)), response.Body.Close())
		}
		if err != nil {
			return nil, err
		}
	}
	// Callgrind writes its file when the process ends.
	for _, m := range cluster.Members {
		if err := m.Terminate(harness.Patience); err != nil {
			return nil, err
		}
	}
	return tracedFunctions(dir)
}

// tracedFunctions sorts the names, which keeps a module together. Code without a symbol has an address for a name.
func tracedFunctions(dir string) (names []string, err error) {
	files, err := os.ReadDir(dir)
	for _, file := range files {
		text, errRead := os.ReadFile(filepath.Join(dir, file.Name()))
		err = errors.Join(err, errRead)
		for line := range strings.SplitSeq(string(text), "\n") {
			if name, ok := strings.CutPrefix(line, "fn="); ok && !strings.HasPrefix(name, "0x") {
				names = append(names, name)
			}
		}
	}
	slices.Sort(names)
	return slices.Compact(names), err
}
