package main

import (
	"fmt"
	"time"

	"rusd/tests/harness"
)

// loads measures a cluster in which nothing goes wrong.
func (c *cluster) loads() error {
	leader, err := c.Leader()
	if err != nil {
		return err
	}
	s, followers := c.settings, c.others(leader)
	c.srv = followers[0].Server
	c.beside = []*harness.Server{leader.Server, followers[1].Server}
	get := func(serializable bool) func(int) operation {
		return func(int) operation { return newGet(s.keys, serializable) }
	}
	put := func(int) operation { return newPut(s.keys, s.valueSize) }
	for _, row := range []struct {
		name    string
		at      []*harness.Member
		clients int
		make    func(int) operation
	}{
		{"get, linearizable, at the leader", []*harness.Member{leader}, 1, get(false)},
		{"get, linearizable, at the leader", []*harness.Member{leader}, 64, get(false)},
		{"get, linearizable, at followers", followers, 64, get(false)},
		{"get, linearizable, over all members", c.Members, 64, get(false)},
		{"get, serializable, at a follower", followers[:1], 64, get(true)},
		{"put at the leader", []*harness.Member{leader}, 1, put},
		{"put at the leader", []*harness.Member{leader}, 64, put},
		{"put at a follower", followers[:1], 1, put},
		{"put over all members", c.Members, 64, put},
		{"put over all members", c.Members, 256, put},
		{"put over all members", c.Members, 1000, put},
	} {
		name := fmt.Sprintf("%s, %d clients", row.name, row.clients)
		if !selects(s.rows, name) {
			continue
		}
		l := load{addr: addrsOf(row.at), clients: row.clients, duration: s.duration, make: row.make}
		m, err := c.observe(name, l.run)
		if err != nil {
			return err
		}
		c.add(m)
	}
	name := fanOutName(10_000) + ", at a follower"
	if !selects(s.rows, name) {
		return nil
	}
	m, err := c.fanOut(name, 10_000, 0)
	if err == nil {
		c.add(m)
	}
	return err
}

// leaderReads compares linearizable with serializable gets, both at the leader.
func (c *cluster) leaderReads() error {
	leader, err := c.Leader()
	if err != nil {
		return err
	}
	followers := c.others(leader)
	c.srv, c.beside = leader.Server, []*harness.Server{followers[0].Server, followers[1].Server}
	for _, clients := range []int{1, 64} {
		var rates [2]float64
		for i, kind := range []string{"linearizable", "serializable"} {
			get := func(int) operation { return newGet(c.settings.keys, kind == "serializable") }
			l := load{addr: leader.Addr, clients: clients, duration: c.settings.duration, make: get}
			m, err := c.observe(fmt.Sprintf("%s get at the leader, %d clients", kind, clients), l.run)
			if err != nil {
				return err
			}
			c.add(m)
			rates[i] = m.Value
		}
		name := fmt.Sprintf("linearizable rate as a share of serializable, %d clients", clients)
		c.add(measure{Name: name, Unit: "%", Better: "more", Value: 100 * rates[0] / rates[1]})
	}
	return nil
}

// growth is by how much the memory of a member grows at most while something is
// done, in bytes.
func growth(m *harness.Member, do func() error) (int64, error) {
	before, _, err := harness.RSS(m.Pid())
	most, done := before, async(do)
	for {
		select {
		case failed := <-done:
			return most - before, first(err, failed)
		case <-time.After(20 * time.Millisecond):
			now, _, _ := harness.RSS(m.Pid())
			most = max(most, now)
		}
	}
}
