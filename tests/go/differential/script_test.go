package differential

import (
	"flag"
	"strings"
	"testing"

	"rusd/tests/harness"
)

var printsSteps = flag.Bool("transcript", false, "print every step of the scripts with etcd's answer")

// TestScripts runs cases/*.txt. The cases of a file share a pair of servers,
// so that all revisions are equal on both; after a failure the next case gets
// a new pair. Files run in parallel.
func TestScripts(t *testing.T) { runScripts(t, harness.StartPair, func(string) bool { return false }) }

// TestOverTLS_P02 runs them over mutual TLS.
func TestOverTLS_P02(t *testing.T) {
	certificate := harness.NewAuthority(t, "ca").Issue(t, "")
	start := func(flags ...string) (*harness.Pair, error) { return harness.StartPairTLS(certificate, flags...) }
	runScripts(t, start, skipsOverTLS)
}

// TestScriptsOnEachEngine runs the cases of the KV service, whose reads reach the engine.
func TestScriptsOnEachEngine(t *testing.T) {
	for _, engine := range harness.Engines {
		t.Run(engine, func(t *testing.T) {
			start := func(flags ...string) (*harness.Pair, error) { return harness.StartPairOn(engine, flags...) }
			runScripts(t, start, skipsOnEngines)
		})
	}
}

// skipsOnEngines says whether a file of cases runs on the default engine only.
func skipsOnEngines(file string) bool {
	if testing.Short() {
		return file != "kv_range" && file != "kv_compact"
	}
	return !strings.HasPrefix(file, "kv_")
}

// pairStarter starts both servers with the flags.
type pairStarter func(flags ...string) (*harness.Pair, error)

// skipsOverTLS says whether a short run plays a file of cases in plain text only.
func skipsOverTLS(file string) bool {
	return testing.Short() && file != "kv_put" && file != "kubernetes"
}

func runScripts(t *testing.T, start pairStarter, skips func(file string) bool) {
	cases, err := Load("cases")
	if err != nil {
		t.Fatal(err)
	}
	groups := map[string][]*Case{}
	var order []string
	for _, c := range cases {
		if groups[c.File] == nil {
			order = append(order, c.File)
		}
		groups[c.File] = append(groups[c.File], c)
	}
	for _, name := range order {
		if skips(name) {
			continue
		}
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			runGroup(t, start, groups[name])
		})
	}
}

func runGroup(t *testing.T, start pairStarter, cases []*Case) {
	var shared *harness.Pair
	defer func() {
		if shared != nil {
			shared.Close()
		}
	}()
	for _, c := range cases {
		t.Run(c.Title, func(t *testing.T) {
			pair := shared
			if c.Fresh || pair == nil {
				var err error
				// Certificates stand for no user here; the authority alone makes them a must (T-02).
				flags := append([]string{"--client-cert-auth=false"}, c.Flags...)
				if pair, err = start(flags...); err != nil {
					t.Fatal(err)
				}
				if c.Fresh {
					defer pair.Close()
				} else {
					shared = pair
				}
			}
			if err := runCase(t, pair, c); err != nil {
				reportCase(t, pair, c, err)
				if !c.Fresh {
					shared.Close()
					shared = nil
				}
			}
		})
	}
}

func runCase(t *testing.T, pair *harness.Pair, c *Case) error {
	trace := func(string) {}
	if *printsSteps {
		trace = func(s string) { t.Log(s) }
	}
	return Run(pair, c, trace)
}

func reportCase(t *testing.T, pair *harness.Pair, c *Case, err error) {
	t.Helper()
	t.Errorf("cases/%s.txt, %q: %v", c.File, c.Title, err)
	for _, side := range pair.Sides() {
		if !side.Server.Alive() {
			t.Errorf("%s has ended:\n%s", side.Label, side.Server.LogTail(20))
		}
	}
}
