package ctl

import (
	"fmt"
	"os/exec"
	"strings"
	"testing"

	"rusd/tests/harness"
)

func TestDoctorOmitsOkFindingsOnlyOnATerminal(t *testing.T) {
	needRusdctl(t)
	cluster := harness.Need(harness.StartCluster([]harness.Options{{Bin: harness.SubjectBin()}}, "--cors=*"))(t)
	defer cluster.Close()
	for suffix, listsOk := range map[string]bool{"": false, "--all": true, "| cat": true, "-w json": true} {
		command := `"$PROGRAM" doctor --dial-timeout=30s --command-timeout=30s ` + suffix
		cmd := exec.Command("script", "--quiet", "--return", "--command", command, "/dev/null")
		cmd.Env = append(harness.CleanEnv(), "SHELL=/bin/sh", "PROGRAM="+harness.RusdctlBin(),
			"ETCDCTL_ENDPOINTS="+cluster.Members[0].ClientURL)
		output, err := cmd.CombinedOutput()
		has := func(text string) bool { return strings.Contains(string(output), text) }
		// The open gateway is a warning, which every form shows.
		if err != nil || has("No alarm") != listsOk || has("--all lists them") == listsOk || !has("exposure") {
			t.Errorf("doctor %s: %v\n%s", suffix, err, output)
		}
	}
}

func TestATerminalGetsTheLinesAndTabsOfAValueButNotOfAKey(t *testing.T) {
	c := startTenants(t, ofRusd())
	c.set("/k\n=a:\n\tb\r\n")
	same(t, "get", c.onTerminal("$P get /k --prefix").ends(0, ""), "/k\\u000a\r\na:\r\n\tb\\u000d\r\n\r\n")
}

func TestGetSuggestsPrefixOnlyOnATerminalAndForKeysThatExist(t *testing.T) {
	c := startTenants(t, ofRusd())
	c.set("/a/1=v", "/a/12=v")
	harness.Check(t, lacks(c.onTerminal("$P get /a/").ends(0, ""), "Add --prefix to get the keys that start with it (2 found)"))
	for line, want := range map[string]string{"/a/ | cat": "", "/b": "", "/a/ --rev=1": "", "/a/1": "/a/1\r\nv\r\n"} {
		same(t, line, c.onTerminal("$P get "+line).ends(0, ""), want)
	}
}

func TestDelAsksOnATerminalBeforeItDeletesAllKeys(t *testing.T) {
	c := startTenants(t, ofRusd())
	answered := func(line, answer string, status int) string {
		j := c.onTerminal("$P del " + line)
		j.until("(2 found)? [y/N]")
		fmt.Fprintln(j.in, answer)
		return j.ends(status, "")
	}
	c.set("/a=v", "/b=v")
	for _, line := range []string{`"" --prefix`, `"" --from-key`, "/ --prefix", "/ z --range"} {
		harness.Check(t, lacks(answered(line, "", 1), "Nothing was deleted"))
	}
	harness.Check(t, lacks(answered(`"" --prefix`, "y", 0), "\n2\r\n"))
	for _, line := range []string{`"" --prefix --yes`, `"" --prefix </dev/null`, "/a --prefix"} {
		c.set("/a=v")
		same(t, line, c.onTerminal("$P del "+line).ends(0, ""), "1\r\n")
	}
	// An API server keeps this key outside its prefix.
	c.set("/a=v", "/b=v", "compact_rev_key=5")
	harness.Check(t, lacks(answered("/ --prefix", "y", 0), "\n2\r\n"))
}
