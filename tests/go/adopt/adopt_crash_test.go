package adopt

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	h "rusd/tests/harness"
)

// withShim returns a function that makes a rusd with testdata/kill.c and these variables.
func withShim(t *testing.T) func(variables string) string {
	dir := t.TempDir()
	run(t, "cc", "-shared", "-fPIC", "-o", dir+"/kill.so", "testdata/kill.c", "-ldl")
	return func(variables string) string {
		// Another process writes it: a file that this one has open cannot be executed by its children.
		script := fmt.Sprintf("#!/bin/sh\nexec env LD_PRELOAD=%s/kill.so %s %s \"$@\"\n", dir, variables, rusd)
		run(t, "sh", "-c", `printf %s "$1" >"$0" && chmod +x "$0"`, dir+"/rusd", script)
		return dir + "/rusd"
	}
}

func TestAKillAtAnyStepLeavesEtcdsDirectoryOrOneThatRusdFinishes(t *testing.T) {
	eachEtcd(t, func(t *testing.T, etcd string) {
		if testing.Short() && etcd == etcds["3.5"] {
			t.Skip("the short form has two versions")
		}
		// The WAL is outside the data directory for one version.
		flags := func(dir string) []string {
			if etcd != etcds["3.6"] {
				return nil
			}
			return []string{"--wal-dir=" + dir + "/wal"}
		}
		m := start(t, etcd, t.TempDir())
		m.live(t)
		want := m.state(t)
		m.Kill()
		if flags("") != nil {
			h.Check(t, os.Rename(m.DataDir()+"/member/wal", m.Dir+"/wal"))
		}
		stride := h.Size(9, 1)
		killed, blocked, served := withShim(t), 0, 0
		for step := 1; ; step += stride {
			dir := clone(t, m.Dir)
			flags := flags(dir)
			s := launch(t, killed(fmt.Sprint("KILL_AT=", step)), dir, append(flags, adopt)...)
			if serves(t, s) || strings.Contains(s.LogTail(100), "restored the member") {
				s.Kill()
				break
			}
			equal(t, "killed, and not failed: "+s.LogTail(5), h.Need(s.AwaitEnd(h.Patience))(t), -1)
			want := want
			_, guardErr := os.Stat(dir + "/data/member/snap/.touch")
			_, formatErr := os.Stat(dir + "/data/member/FORMAT")
			if guardErr == nil || formatErr == nil {
				blocked++
				refusal(t, etcd, dir, flags...)
			} else {
				// What was staged is stale once etcd has run.
				served++
				m := start(t, etcd, dir, flags...)
				equal(t, fmt.Sprint("etcd's state at step ", step), m.state(t), want)
				m.Put(t, 1, 1)
				want = m.state(t)
				m.Kill()
				flags = append(flags, adopt)
			}
			m := start(t, rusd, dir, flags...)
			equal(t, fmt.Sprint("rusd's state at step ", step), m.state(t), want)
			m.Client.Close()
			m.Kill()
			equal(t, "leftovers", len(h.Need(filepath.Glob(dir+"/data/member/*/adopting"))(t)), 0)
			h.Check(t, os.RemoveAll(dir))
		}
		equal(t, fmt.Sprintf("%d kills before the commit point and %d after", served, blocked), served > 0 && blocked > 0, true)
	})
}

func TestProbesFailAndSignalsWorkDuringAConversion(t *testing.T) {
	dir, want := stopped(t, etcds["3.7"])
	metrics := unusedURL(t)
	probe := func(path string) (status int) {
		h.Check(t, h.Until(h.Patience, func() error {
			response, err := http.Get(metrics + path)
			if err == nil {
				status = response.StatusCode
				response.Body.Close()
			}
			return err
		}))
		return status
	}
	flag := "--listen-metrics-urls=" + metrics
	s := launch(t, withShim(t)("KILL_AT=4 STALL=1 RUSD_ADOPT_ETCD_DATA=true"), dir, flag)
	h.Check(t, h.Until(h.Patience, func() error {
		_, err := os.Stat(dir + "/data/member/snap/adopting")
		return err
	}))
	equal(t, "/readyz", probe("/readyz"), http.StatusServiceUnavailable)
	equal(t, "/health", probe("/health"), http.StatusServiceUnavailable)
	equal(t, "/metrics", probe("/metrics"), http.StatusOK)
	second := launch(t, rusd, t.TempDir(), adopt, "--data-dir="+dir+"/data")
	equal(t, "a second rusd serves", serves(t, second), false)
	contains(t, second.LogTail(5), "is running on it")
	h.Check(t, s.Terminate(h.Patience))

	equal(t, "state", start(t, rusd, dir, adopt, flag).state(t), want)
	equal(t, "/readyz", probe("/readyz"), http.StatusOK)
}
