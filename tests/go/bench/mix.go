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

	"rusd/tests/harness"
)

// kubernetesPrefixes are those that docs/guides/kubernetes.md gives for --peer-compress-prefixes.
const kubernetesPrefixes = "/registry/pods/,/registry/minions/,/registry/leases/,/registry/events/"

type mixCase struct {
	name   string
	hasTLS bool
	// isEncrypted replaces each value by random bytes, as an encrypting API server writes.
	isEncrypted bool
}

var mixCases = []mixCase{{name: "plain"}, {name: "TLS", hasTLS: true}, {name: "encrypted", isEncrypted: true}}

type mixRun struct {
	nodes     int
	duration  time.Duration
	distance  *distance
	workloads []workload
}

// mix measures what the load of three API servers costs, at fixed rates.
func mix(args []string) (err error) {
	fs := flag.NewFlagSet("mix", flag.ExitOnError)
	var run mixRun
	fs.IntVar(&run.nodes, "nodes", 1000, "the size of the Kubernetes cluster; all rates are proportional to it")
	fs.DurationVar(&run.duration, "duration", time.Minute, "of each measurement")
	rounds := fs.Int("rounds", 1, "alternate rounds; medians are reported")
	only := fs.String("only", "", "regular expression of the cases: plain, TLS, encrypted")
	apart := fs.String("distance", "zones", distanceSyntax)
	parent := fs.String("dir", "/dev/shm", "where the members keep their data; a disk adds its own time to each sync")
	before := fs.String("before", "", "another build of rusd, measured beside this one")
	withEtcd := fs.Bool("etcd", true, "compare with etcd")
	compresses := fs.Bool("compressed", true, "also measure rusd with --peer-compress-prefixes")
	volume := volumeFlag(fs)
	fs.Parse(args)
	wanted, err := regexp.Compile(*only)
	cases := slices.DeleteFunc(slices.Clone(mixCases), func(c mixCase) bool { return err != nil || !wanted.MatchString(c.name) })
	if len(cases) == 0 || min(run.nodes, *rounds) < 1 || run.duration < time.Second || fs.NArg() > 0 {
		return errors.New("nothing to measure: -only must match a case, -nodes and -rounds must be positive, and -duration at least 1s")
	}
	if run.distance, err = parseDistance(*apart); err != nil {
		return err
	}
	run.distance.volume = *volume
	if run.workloads, err = podWorkloads("", 3*run.nodes); err != nil {
		return err
	}
	dir, err := useTempDirIn(*parent)
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	rep := newReport()
	for round := 1; round <= *rounds; round++ {
		for _, c := range cases {
			for _, sub := range mixSubjects(*withEtcd, *before, *compresses) {
				r := &recorder{subject: sub.name, round: round}
				if err := run.measure(r, c, sub); err != nil {
					return fmt.Errorf("%s, %s: %w", c.name, sub.name, err)
				}
				rep.add(sub.name, r.measures)
			}
		}
	}
	conditions := fmt.Sprintf("%s. Clusters of three with data in %s. %s The load of %d nodes. Medians of %d alternate rounds of %v.",
		machine(), *parent, run.distance.conditions(), run.nodes, *rounds, run.duration)
	fmt.Println("\n" + rep.markdown(conditions, ""))
	return nil
}

func mixSubjects(withEtcd bool, before string, compresses bool) (subjects []subject) {
	quota := "--quota-backend-bytes=8589934592"
	if withEtcd {
		subjects = append(subjects, subject{"etcd", harness.EtcdBin(), []string{quota}})
	}
	if before != "" {
		subjects = append(subjects, subject{"before", before, []string{quota}})
	}
	subjects = append(subjects, subject{"rusd", harness.SubjectBin(), []string{quota}})
	if compresses {
		subjects = append(subjects, subject{"compressed", harness.SubjectBin(), []string{quota, "--peer-compress-prefixes=" + kubernetesPrefixes}})
	}
	return subjects
}

// mixUsage is what all members have used so far.
type mixUsage struct {
	at                 time.Time
	cpu                time.Duration
	wakeUps, peerBytes int64
}

func (f *faulty) mixUsage() (sum mixUsage, err error) {
	links, _ := f.distances.Load(peerLinks)
	sum.at, sum.peerBytes = time.Now(), links.(*delay).bytes.Load()
	for _, m := range f.Members {
		cpu, errCPU := harness.CPU(m.Pid())
		wakeUps, errWakeUps := harness.WakeUps(m.Pid())
		sum.cpu, sum.wakeUps, err = sum.cpu+cpu, sum.wakeUps+wakeUps, first(err, errCPU, errWakeUps)
	}
	return sum, err
}

// measure uses a new cluster.
func (run mixRun) measure(r *recorder, c mixCase, sub subject) error {
	kind := harness.Options{Bin: sub.bin, Flags: sub.flags}
	if dir := scratch(os.TempDir()); c.hasTLS {
		kind.TLS = harness.NewAuthority(dir, "ca").Issue(dir, "root")
	}
	f, err := run.distance.start(kind)
	if err != nil {
		return err
	}
	defer f.close()
	plane, err := startControlPlane(f.Members, run, c.isEncrypted)
	if err != nil {
		return err
	}
	defer plane.close()
	members := &cluster{recorder: r, Cluster: &f.Cluster}
	if err := members.awaitIdle(); err != nil {
		return err
	}
	before, errBefore := f.mixUsage()
	errLoad := plane.load()
	after, errAfter := f.mixUsage()
	_, peak, errPeak := harness.RSS(f.Members[0].Pid())
	disk, errDisk := harness.DiskUse(f.Members[0].DataDir())
	if err := first(errLoad, errBefore, errAfter, errPeak, errDisk); err != nil {
		return err
	}
	add := func(name, unit string, value float64) {
		r.add(measure{Name: c.name + ": " + name, Unit: unit, Better: "less", Value: value})
	}
	seconds := after.at.Sub(before.at).Seconds()
	add("CPU of all members", "cores", (after.cpu-before.cpu).Seconds()/seconds)
	add("wake-ups", "1/s", float64(after.wakeUps-before.wakeUps)/seconds)
	add("between members", "MB/s", float64(after.peerBytes-before.peerBytes)/1e6/seconds)
	for kind := range strings.FieldsSeq("write get event") {
		add(kind+" p50", "ms", ms(plane.quantile(kind, 0.5)))
		add(kind+" p99", "ms", ms(plane.quantile(kind, 0.99)))
	}
	add("list of all pods", "ms", ms(plane.quantile("list", 0.5)))
	add("peak memory of one member", "MB", float64(peak)/1e6)
	add("disk of one member", "MB", float64(disk)/1e6)
	return nil
}
