package main

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"rusd/tests/harness"
)

var zoneRoles = []string{"leader", "follower"}

func atRole(row, role string) string { return row + " @" + role }

// zoneRun is what one invocation measures.
type zoneRun struct {
	settings
	subjects []subject
	floor    float64
}

// zones compares each kind of call on members that are a distance apart.
func zones(args []string) error {
	fs := flag.NewFlagSet("zones", flag.ExitOnError)
	var run zoneRun
	fs.StringVar(&run.only, "only", "", "regular expression of the rows to measure, such as 'renewal.*@follower' or ^TLS")
	fs.IntVar(&run.rounds, "rounds", 3, "alternate rounds; medians are reported")
	fs.DurationVar(&run.duration, "duration", 1500*time.Millisecond, "of each row")
	fs.Float64Var(&run.floor, "floor", 0, "fail if a row has less than this multiple of etcd's rate")
	fs.StringVar(&run.dir, "dir", "/dev/shm", "where the members keep their data; a disk adds its own time to each sync")
	chosen := fs.String("distance", "zones,regions", "a list of "+distanceSyntax)
	flags := fs.String("flags", "", "more flags for rusd, such as --read-mode=lease")
	before := fs.String("before", "", "another build of rusd, measured beside this one")
	volume := volumeFlag(fs)
	fs.Parse(args)
	distances, err := list(*chosen, parseDistance)
	if err != nil {
		return err
	}
	if len(distances) == 0 || run.rounds < 1 || fs.NArg() > 0 {
		return errors.New("zones needs a distance and at least one round, and takes only flags: see -h")
	}
	if _, err := regexp.Compile(run.only); err != nil {
		return fmt.Errorf("-only: %w", err)
	}
	if !slices.ContainsFunc(slices.Concat(plainRows, secureRows), run.wantsRow) {
		return fmt.Errorf("-only is %q, which matches no row: tests/go/bench/zones_rows.go lists them", run.only)
	}
	dir, err := useTempDirIn(run.dir)
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)

	quota := []string{"--quota-backend-bytes=8589934592"}
	own := slices.Concat(quota, strings.Fields(*flags))
	run.subjects = []subject{{"etcd", harness.EtcdBin(), quota}}
	if *before != "" {
		run.subjects = append(run.subjects, subject{"before", *before, own})
	}
	run.subjects = append(run.subjects, subject{strings.TrimSpace("rusd " + *flags), harness.SubjectBin(), own})
	for _, d := range distances {
		d.volume = *volume
		err = errors.Join(err, run.compareAt(d))
	}
	return err
}

// useTempDirIn makes a new temporary directory, in which the harness then puts its members.
func useTempDirIn(parent string) (string, error) {
	dir, err := os.MkdirTemp(parent, "rusd-zones-")
	if err != nil {
		return "", err
	}
	removeOnSignal(dir)
	return dir, os.Setenv("TMPDIR", dir)
}

func (r *zoneRun) wantsRow(row zoneRow) bool {
	return slices.ContainsFunc(zoneRoles, func(role string) bool { return r.wants(atRole(row.name, role)) })
}

func (r *zoneRun) compareAt(d *distance) error {
	rep := zoneReport{newReport()}
	rep.title = d.String()
	authority := harness.NewAuthority(scratch(os.TempDir()), "ca")
	for round := 1; round <= r.rounds; round++ {
		for _, sub := range r.subjects {
			rec := &recorder{subject: sub.name, round: round}
			if err := errors.Join(r.measureRows(rec, sub, d, plainRows, nil), r.measureRows(rec, sub, d, secureRows, authority)); err != nil {
				return fmt.Errorf("%s, %s: %w", d, sub.name, err)
			}
			rep.add(sub.name, rec.measures)
		}
	}
	conditions := fmt.Sprintf("%s. Clusters of three with data in %s. %s Medians of %d alternate rounds of %v.", machine(), r.dir, d.conditions(), r.rounds, r.duration)
	fmt.Printf("\n%s\n%s\n", rep.markdown(conditions, ""), rep.summary())
	return rep.check(r.floor)
}

// measureRows uses a new cluster. With an authority, all links have mutual TLS, and the client is not root.
func (r *zoneRun) measureRows(rec *recorder, sub subject, d *distance, rows []zoneRow, authority *harness.Certificate) error {
	if !slices.ContainsFunc(rows, r.wantsRow) {
		return nil
	}
	kind := harness.Options{Bin: sub.bin, Flags: sub.flags}
	config := clientv3.Config{DialTimeout: zoneTimeout, Logger: zap.NewNop()}
	if dir := scratch(os.TempDir()); authority != nil {
		kind.TLS = authority.Issue(dir, "root")
		config.TLS, config.Username, config.Password = authority.Issue(dir, "app").Client(), "app", "app"
	}
	f, err := d.start(kind)
	if err != nil {
		return err
	}
	defer f.close()
	rec.srv, rec.beside = f.Members[0].Server, []*harness.Server{f.Members[1].Server, f.Members[2].Server}
	if authority != nil {
		if _, err := enableAuth(rec.srv); err != nil {
			return err
		}
	}
	for _, row := range rows {
		for _, role := range zoneRoles {
			name := atRole(row.name, role)
			if !r.wants(name) {
				continue
			}
			m, err := f.Leader()
			if err != nil {
				return fmt.Errorf("before %s: %w", name, err)
			}
			if role == "follower" {
				m = f.without(m)[0]
			}
			if err := r.measureRow(rec, name, row, m, config); err != nil {
				return fmt.Errorf("%s: %w\n%s", name, err, m.LogTail(10))
			}
		}
	}
	return nil
}

func (r *zoneRun) measureRow(rec *recorder, name string, row zoneRow, m *harness.Member, config clientv3.Config) error {
	c, err := newZoneClient(m, config)
	if err != nil {
		return err
	}
	call := row.prepare(c)
	if c.err != nil {
		return errors.Join(c.err, c.cleanUp())
	}
	var res *result
	found, err := rec.observe(name, func() (*result, error) {
		res = repeatCall(call, row.callers, r.duration)
		// Failed calls are reported, and do not end the run.
		return &result{hist: res.hist, elapsed: res.elapsed}, nil
	})
	if err == nil {
		found.Failed = res.errors
		if rec.add(found); res.errors > 0 {
			fmt.Printf("  FAILED: %d calls, the first with %s\n", res.errors, res.first)
		}
	}
	return errors.Join(err, c.cleanUp())
}
