package main

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"time"

	"rusd/tests/harness"
)

// The aims of automatic membership. No request may fail.
const (
	replacementAim = 15 * time.Second
	pauseAim       = 300 * time.Millisecond
)

// managed is five hosts with --auto-membership, of which three are members between the measurements.
type managed struct {
	*harness.Cluster
	rows    []string
	results map[string][]disruption
}

// membership measures how long replacements, resizes and restarts take, and what clients of the other members notice.
func membership(args []string) error {
	fs := flag.NewFlagSet("membership", flag.ExitOnError)
	only := fs.String("only", "", "regular expression of the parts to measure: replace, resize, restart")
	rounds := fs.Int("rounds", 3, "times that each event happens")
	keys := fs.Int("keys", 1_000_000, "keys in the store")
	valueSize := fs.Int("value", 256, "bytes of a value")
	engine := fs.String("engine", "store", "storage engine")
	fs.Parse(args)

	flags := []string{"--auto-membership", "--quota-backend-bytes=8589934592", "--storage-engine=" + *engine}
	c := &managed{Cluster: &harness.Cluster{Flags: flags}, results: map[string][]disruption{}}
	defer c.Close()
	err := c.bootstrap()
	if err == nil {
		err = fillHalfRandom(c.Members[0].Addr, *keys, *valueSize, 0)
	}
	for range *rounds {
		for _, part := range []struct {
			name string
			do   func() error
		}{{"", c.idle}, {"replace", c.replace}, {"resize", c.resize}, {"restart", c.restart}} {
			if err == nil && (part.name == "" || selects(*only, part.name)) {
				err = part.do()
			}
		}
	}
	fmt.Printf("\n%s. All members on this machine, default timeouts, %d keys with values of %d bytes, %d rounds. Members are stopped with SIGTERM. "+
		"Each member that stays has a client that alternates puts and linearizable gets, %v apart, without retries. A pause is the longest of those requests.\n\n",
		machine(), *keys, *valueSize, *rounds, bystanderPause)
	c.print()
	return err
}

func (c *managed) bootstrap() error {
	for range 5 {
		if _, err := c.Reserve(harness.Options{}); err != nil {
			return err
		}
	}
	if err := c.start(3, c.Members[:3]...); err != nil {
		return err
	}
	return c.settle(3)
}

// start launches members with a list of the first hosts.
func (c *managed) start(listed int, members ...*harness.Member) error {
	for _, m := range members {
		own := []string{"--name=" + m.Name, harness.InitialCluster(c.Members[:listed]...)}
		m.Configure(harness.Options{Bin: harness.SubjectBin(), Flags: append(own, c.Flags...)})
		if err := m.Relaunch(); err != nil {
			return err
		}
	}
	return nil
}

func (c *managed) settle(size int) error {
	return harness.Until(5*time.Minute, func() error { return harness.AreTheVoters(c.Members[:size]...) })
}

// observe makes a member the leader, and records an event under the name of a row.
func (c *managed) observe(row string, leader *harness.Member, staying []*harness.Member, event func(*disruption) error) error {
	if err := c.Lead(leader); err != nil {
		return fmt.Errorf("before %q: %w", row, err)
	}
	d, err := withBystanders(staying, event)
	if err != nil {
		return fmt.Errorf("%s: %w", row, err)
	}
	fmt.Printf("%s: %.1f s, pause %.0f ms, %d of %d requests failed %s\n", row, d.took.Seconds(), ms(d.pause), d.failed, d.requests, d.firstError)
	if c.results[row] == nil {
		c.rows = append(c.rows, row)
	}
	c.results[row] = append(c.results[row], d)
	return nil
}

// idle shows the pauses that the machine causes.
func (c *managed) idle() error {
	return c.observe("no event", c.Members[0], c.Members[:3], func(*disruption) error {
		time.Sleep(5 * time.Second)
		return nil
	})
}

func (c *managed) replace() error {
	m := c.Members[2]
	event := func(d *disruption) error {
		if err := first(terminate(m), os.RemoveAll(m.DataDir())); err != nil {
			return err
		}
		d.began, d.aim = time.Now(), replacementAim
		return first(c.start(3, m), c.settle(3))
	}
	if err := c.observe("wiped follower, from its start to its vote", c.Members[0], c.Members[:2], event); err != nil {
		return err
	}
	return c.observe("wiped leader, from its start to its vote", m, c.Members[:2], event)
}

func (c *managed) resize() error {
	from := 3
	for _, to := range []int{5, 3, 1, 3} {
		staying, changing := c.Members[:min(from, to)], c.Members[min(from, to):max(from, to)]
		// The last member leads, so a shrinking cluster has to move the leadership.
		err := c.observe(fmt.Sprintf("resize from %d to %d", from, to), c.Members[from-1], staying, func(*disruption) error {
			if to > from {
				if err := c.start(to, changing...); err != nil {
					return err
				}
			}
			cmd := exec.Command(harness.RusdctlBin(), "resize", fmt.Sprint(to), "--members=m1,m2,m3,m4,m5", "--endpoints="+staying[0].ClientURL)
			cmd.Env = harness.CleanEnv()
			if output, err := cmd.CombinedOutput(); err != nil {
				return fmt.Errorf("%w: %s", err, output)
			}
			return c.settle(to)
		})
		if err != nil {
			return err
		}
		for _, m := range c.Members[to:] {
			m.Kill()
			if err := os.RemoveAll(m.DataDir()); err != nil {
				return err
			}
		}
		from = to
	}
	return nil
}

// restart takes the worst order, in which each member leads when its turn comes.
func (c *managed) restart() error {
	for i, m := range c.Members[:3] {
		err := c.observe("rolling restart, each member", m, slices.Delete(slices.Clone(c.Members[:3]), i, i+1), func(*disruption) error {
			if err := terminate(m); err != nil {
				return err
			}
			return first(c.start(3, m), c.settle(3))
		})
		if err != nil {
			return err
		}
	}
	return nil
}

func (c *managed) print() {
	fmt.Println("| | median s | longest s | longest pause ms | failed | requests | aims |\n|---|---:|---:|---:|---:|---:|---|")
	for _, row := range c.rows {
		var seconds []float64
		var all disruption
		verdict := "met"
		for _, d := range c.results[row] {
			seconds = append(seconds, d.took.Seconds())
			all.pause, all.failed, all.requests = max(all.pause, d.pause), all.failed+d.failed, all.requests+d.requests
			if d.failed > 0 || d.pause > pauseAim || d.aim > 0 && d.took > d.aim {
				verdict = "missed"
			}
		}
		fmt.Printf("| %s | %.1f | %.1f | %.0f | %d | %d | %s |\n", row, median(seconds), slices.Max(seconds), ms(all.pause), all.failed, all.requests, verdict)
	}
	fmt.Printf("\nAims: a wiped member votes within %v, no request fails, and no pause is above %v.\n", replacementAim, pauseAim)
}
