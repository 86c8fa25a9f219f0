package differential

import (
	"encoding/json"
	"fmt"
	"maps"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"rusd/tests/harness"
)

// base is what every member of the tables is given. Relative paths and port 0
// keep it the same for all.
var base = []string{
	"name: m0",
	"data-dir: data",
	"listen-client-urls: http://127.0.0.1:0",
	"advertise-client-urls: http://127.0.0.1:2379",
	"listen-peer-urls: http://127.0.0.1:0",
	"initial-advertise-peer-urls: http://127.0.0.1:2380",
	"initial-cluster: m0=http://127.0.0.1:2380",
}

// programFields are those of the startup line that no setting decides.
var programFields = []string{"level", "ts", "caller", "msg", "etcd-version", "git-sha", "go-version", "go-os", "go-arch", "max-cpu-set", "max-cpu-available"}

// configuration is a row of a table: what is given, and what becomes of it.
type configuration struct {
	kind, title, input string
	// etcd has a line for whether it starts, and one for each setting that it
	// then tells to be other than the base's.
	etcd []string
	// rusd is the same of rusd where that differs, behind the reason.
	why  string
	rusd []string
}

func (c *configuration) expected(label string) []string {
	if label == "rusd" && c.why != "" && !harness.SelfCheck() {
		return c.rusd
	}
	return c.etcd
}

// readConfigurations reads a table, with what stands before its first row.
func readConfigurations(path string) (string, []configuration, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return "", nil, err
	}
	parts := strings.Split(string(text), "=== ")
	var rows []configuration
	for _, part := range parts[1:] {
		head, body, _ := strings.Cut(part, "\n")
		kind, title, ok := strings.Cut(head, ": ")
		if !ok {
			return "", nil, fmt.Errorf("no kind: %s", head)
		}
		row := configuration{kind: kind, title: title}
		for line := range strings.SplitSeq(strings.TrimRight(body, "\n"), "\n") {
			outcome, isOutcome := strings.CutPrefix(line, "=> ")
			switch {
			case isOutcome && row.why == "":
				row.etcd = append(row.etcd, outcome)
			case isOutcome:
				row.rusd = append(row.rusd, outcome)
			case row.etcd != nil:
				row.why = line
			default:
				row.input += line + "\n"
			}
		}
		rows = append(rows, row)
	}
	return parts[0], rows, nil
}

func writeConfigurations(path, head string, rows []configuration) error {
	var b strings.Builder
	b.WriteString(head)
	for i, row := range rows {
		if i > 0 {
			b.WriteString("\n")
		}
		fmt.Fprintf(&b, "=== %s: %s\n%s", row.kind, row.title, row.input)
		for _, line := range row.etcd {
			b.WriteString("=> " + line + "\n")
		}
		if row.why != "" {
			b.WriteString(row.why + "\n")
		}
		for _, line := range row.rusd {
			b.WriteString("=> " + line + "\n")
		}
	}
	return os.WriteFile(path, []byte(b.String()), 0o644)
}

// arguments and variables of a row; its file is written into the directory.
func (c configuration) prepare(dir string) (args, env []string, err error) {
	input := strings.NewReplacer(`\u{feff}`, "\ufeff", `\r`, "\r", `\t`, "\t", `\s`, " ").Replace(c.input)
	switch c.kind {
	case "file":
		input = "@BASE\n" + input
		fallthrough
	case "whole file":
		input = strings.ReplaceAll(input, "@BASE", strings.Join(base, "\n"))
		return []string{"--config-file=conf.yml"}, nil, os.WriteFile(filepath.Join(dir, "conf.yml"), []byte(input+"\n"), 0o600)
	case "flags":
		for _, line := range base {
			args = append(args, "--"+strings.Replace(line, ": ", "=", 1))
		}
		for line := range strings.SplitSeq(input, "\n") {
			if name, _, ok := strings.Cut(line, "="); ok && !strings.HasPrefix(line, "-") && !strings.Contains(name, " ") {
				env = append(env, line)
			} else if line != "" {
				args = append(args, line)
			}
		}
		return args, env, nil
	}
	return nil, nil, fmt.Errorf("unknown kind %q", c.kind)
}

// start runs a program until it tells the service manager that it serves, or
// ends; and returns what it told of its settings.
func (c configuration) start(bin string) (outcome string, settings map[string]string, output string) {
	dir, err := os.MkdirTemp("", "rusd-configuration-")
	if err != nil {
		return err.Error(), nil, ""
	}
	defer os.RemoveAll(dir)
	args, env, err := c.prepare(dir)
	if err != nil {
		return err.Error(), nil, ""
	}
	manager, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: filepath.Join(dir, "notify"), Net: "unixgram"})
	if err != nil {
		return err.Error(), nil, ""
	}
	defer manager.Close()
	log, err := os.Create(filepath.Join(dir, "log"))
	if err != nil {
		return err.Error(), nil, ""
	}
	defer log.Close()
	cmd := exec.Command(bin, args...)
	cmd.Dir, cmd.Stdout, cmd.Stderr = dir, log, log
	cmd.Env = append([]string{"PATH=" + os.Getenv("PATH"), "NOTIFY_SOCKET=" + manager.LocalAddr().String()}, env...)
	if err := cmd.Start(); err != nil {
		return err.Error(), nil, ""
	}
	serves := make(chan bool, 1)
	go func() {
		n, err := manager.Read(make([]byte, 100))
		serves <- n > 0 && err == nil
		cmd.Process.Kill()
	}()
	timeout := time.AfterFunc(20*time.Second, func() { manager.Close() })
	cmd.Wait()
	timeout.Stop()
	manager.Close()
	text, err := os.ReadFile(log.Name())
	if err != nil {
		return err.Error(), nil, ""
	}
	if <-serves {
		return "starts", startupLine(string(text)), string(text)
	}
	return fmt.Sprint("exit ", cmd.ProcessState.ExitCode()), nil, string(text)
}

// startupLine finds the settings in a log, in JSON or not.
func startupLine(log string) map[string]string {
	for line := range strings.Lines(log) {
		begin := strings.Index(line, "{")
		if !strings.Contains(line, "starting an etcd server") || begin < 0 || !strings.HasSuffix(line, "\n") {
			continue
		}
		var fields map[string]json.RawMessage
		if json.Unmarshal([]byte(line[begin:]), &fields) != nil {
			continue
		}
		settings := map[string]string{}
		for name, value := range fields {
			if !slices.Contains(programFields, name) {
				settings[name] = string(value)
			}
		}
		return settings
	}
	return nil
}

// TestConfigurations starts both programs with every row of the tables, and
// compares with what the tables say of etcd. With UPDATE_GOLDENFILES=1 it
// writes into the tables what etcd does.
func TestConfigurations(t *testing.T) {
	t.Parallel()
	update := os.Getenv("UPDATE_GOLDENFILES") != ""
	plain := configuration{kind: "flags"}
	bases := map[string]map[string]string{}
	for label, bin := range programs() {
		_, bases[label], _ = plain.start(bin)
	}
	for _, name := range slices.Sorted(maps.Keys(bases["etcd"])) {
		etcd, rusd := bases["etcd"][name], bases["rusd"][name]
		if name == "cors" && !harness.SelfCheck() {
			// By default, rusd allows no other origin.
			etcd = "[]"
		}
		if etcd != rusd {
			t.Errorf("%s: etcd %s, rusd %s", name, etcd, rusd)
		}
	}
	for _, table := range []string{"files", "flags"} {
		path := filepath.Join(harness.Root(), "tests", "configurations", table+".txt")
		head, rows, err := readConfigurations(path)
		if err != nil {
			t.Fatal(err)
		}
		var wg sync.WaitGroup
		slots := make(chan struct{}, 16)
		for i := range rows {
			for label, bin := range programs() {
				if update && label != "etcd" {
					continue
				}
				slots <- struct{}{}
				wg.Go(func() {
					defer func() { <-slots }()
					row := rows[i]
					outcome, settings, output := row.start(bin)
					found := []string{outcome}
					for _, name := range slices.Sorted(maps.Keys(bases["etcd"])) {
						if value, ok := settings[name]; ok && value != bases[label][name] {
							found = append(found, name+" "+value)
						}
					}
					if update {
						rows[i].etcd = found
					} else if !slices.Equal(found, row.expected(label)) {
						t.Errorf("%s, %s: %s\n  expected %q\n  found    %q\n%s", label, row.kind, row.title, row.expected(label), found, output)
					}
				})
			}
		}
		wg.Wait()
		if update {
			if err := writeConfigurations(path, head, rows); err != nil {
				t.Error(err)
			}
		}
	}
}
