package membership

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	h "rusd/tests/harness"
)

func wholeLog(m *h.Member) string {
	log, _ := os.ReadFile(m.LogPath())
	return string(log)
}

// output is what a member has logged since its last start.
func (w *world) output(m *h.Member) string { return wholeLog(m)[w.logStart[m]:] }

// logs waits until one of the members has logged a line with all the words.
func (w *world) logs(members []*h.Member, words ...string) {
	w.t.Helper()
	w.await(func() error {
		for _, m := range members {
			for line := range strings.Lines(w.output(m)) {
				if containsAll(line, words...) == nil {
					return nil
				}
			}
		}
		return fmt.Errorf("no log line has %q", words)
	})
}

// fetch makes a GET, or a POST if there is a body.
func (w *world) fetch(m *h.Member, path, body string) (int, string) {
	method := http.MethodGet
	if body != "" {
		method = http.MethodPost
	}
	client := http.Client{Timeout: 10 * time.Second, Transport: &http.Transport{TLSClientConfig: m.TLS(), DisableKeepAlives: true}}
	response, err := client.Do(h.Must(http.NewRequest(method, m.ClientURL+path, strings.NewReader(body))))
	if err != nil {
		return 0, err.Error()
	}
	defer response.Body.Close()
	text, _ := io.ReadAll(response.Body)
	return response.StatusCode, string(text)
}

func (w *world) answers(m *h.Member, path string, want int, words ...string) error {
	code, text := w.fetch(m, path, "")
	if code != want {
		return fmt.Errorf("%s%s answers %d, not %d: %s", m.Name, path, code, want, text)
	}
	return containsAll(text, words...)
}

// waits returns once a member is live and not ready, and its log and /readyz give a reason with these words.
func (w *world) waits(m *h.Member, words ...string) {
	w.t.Helper()
	w.await(func() error {
		w.mustRun(m)
		return w.answers(m, "/readyz", 503, words...)
	})
	w.await(func() error { return w.answers(m, "/livez", 200) })
	w.logs([]*h.Member{m}, append(words, "waiting for the cluster")...)
}

// keepWaiting watches that members neither serve nor exit.
func (w *world) keepWaiting(members ...*h.Member) {
	w.t.Helper()
	for end := time.Now().Add(observation); time.Now().Before(end); time.Sleep(250 * time.Millisecond) {
		w.mustRun(members...)
		for _, m := range members {
			if _, err := pb.NewKVClient(m.Conn).Range(w.within(time.Second), &pb.RangeRequest{Key: []byte("k")}); err == nil {
				w.t.Fatalf("%s serves clients", m.Name)
			}
		}
	}
}

// exits requires that a member ends with status 1 and says why.
func (w *world) exits(m *h.Member, words ...string) {
	w.t.Helper()
	if code := h.Need(m.AwaitEnd(patience))(w.t); code != 1 {
		w.t.Fatalf("%s exits with status %d", m.Name, code)
	}
	h.Check(w.t, containsAll(m.LogTail(10), words...))
}

// lists waits until the membership at a member has exactly these IDs.
func (w *world) lists(at *h.Member, want ...uint64) {
	w.t.Helper()
	slices.Sort(want)
	w.await(func() error {
		list, err := pb.NewClusterClient(at.Conn).MemberList(w.within(5*time.Second), &pb.MemberListRequest{})
		var got []uint64
		for _, listed := range list.GetMembers() {
			got = append(got, listed.ID)
		}
		if slices.Sort(got); !slices.Equal(got, want) {
			return fmt.Errorf("%s lists %x, not %x: %v", at.Name, got, want, err)
		}
		return nil
	})
}

// history waits until automatic membership is on at these members, and returns their common history ID.
func (w *world) history(members ...*h.Member) (history string) {
	w.t.Helper()
	for _, m := range members {
		w.await(func() error {
			var status struct{ History, Off string }
			_, text := w.fetch(m, "/v3/rusd/membership/status", "{}")
			err := json.Unmarshal([]byte(text), &status)
			if err != nil || status.Off != "" || status.History == "" || history != "" && status.History != history {
				return fmt.Errorf("%s should be on, with the history of the others (%s): %s", m.Name, history, text)
			}
			history = status.History
			return nil
		})
	}
	return history
}

func (w *world) command(bin string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(w.within(2*patience), bin, args...)
	cmd.Env = h.CleanEnv()
	return cmd
}

// rusdctl has the listed members as its endpoints.
func (w *world) rusdctl(args ...string) *exec.Cmd { return w.rusdctlAs(w.certificate, args...) }

func (w *world) rusdctlAs(c *h.Certificate, args ...string) *exec.Cmd {
	var endpoints []string
	for _, m := range w.listed {
		endpoints = append(endpoints, m.ClientURL)
	}
	if c != nil {
		args = append(args, "--cacert="+c.Root.CertFile, "--cert="+c.CertFile, "--key="+c.KeyFile)
	}
	return w.command(h.RusdctlBin(), append(args, "--endpoints="+strings.Join(endpoints, ","))...)
}

func (w *world) succeeds(cmd *exec.Cmd) {
	w.t.Helper()
	if output, err := cmd.CombinedOutput(); err != nil {
		w.t.Fatalf("%s: %v\n%s", cmd, err, output)
	}
}

func (w *world) fails(cmd *exec.Cmd, words ...string) {
	w.t.Helper()
	output, err := cmd.CombinedOutput()
	if err == nil {
		w.t.Fatalf("%s succeeds: %s", cmd, output)
	}
	h.Check(w.t, containsAll(string(output), words...))
}

// findings has a line for each finding of doctor: its level, check, message and remedy.
func (w *world) findings() (lines []string) {
	w.t.Helper()
	var diagnosis struct {
		Findings []struct{ Level, Check, Message, Remedy string }
	}
	output, _ := w.rusdctl("doctor", "-w", "json", "--skip-hash", "--dial-timeout=5s", "--command-timeout=5s").Output()
	h.Check(w.t, json.Unmarshal(output, &diagnosis))
	for _, f := range diagnosis.Findings {
		lines = append(lines, fmt.Sprintf("%s %s: %s %s", f.Level, f.Check, f.Message, f.Remedy))
	}
	return lines
}

// doctorFinds waits for a finding with all the words.
func (w *world) doctorFinds(words ...string) {
	w.t.Helper()
	w.await(func() error {
		findings := w.findings()
		if !slices.ContainsFunc(findings, func(line string) bool { return containsAll(line, words...) == nil }) {
			return fmt.Errorf("no finding has %q: %q", words, findings)
		}
		return nil
	})
}

// doctorPasses waits until there is no blocker, and no warning about the membership.
func (w *world) doctorPasses() {
	w.t.Helper()
	w.await(func() error {
		for _, line := range w.findings() {
			if strings.HasPrefix(line, "blocker") || strings.HasPrefix(line, "warning membership:") {
				return fmt.Errorf("doctor finds: %s", line)
			}
		}
		return nil
	})
}
