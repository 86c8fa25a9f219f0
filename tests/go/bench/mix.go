package main

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strconv"
	"time"

	"rusd/tests/harness"
)

// kubernetesPrefixes are those that docs/guides/kubernetes.md gives for --peer-compress-prefixes.
const kubernetesPrefixes = "/registry/pods/,/registry/minions/,/registry/leases/,/registry/events/"

// mixStagger separates the loads that run at once, so that their calls do not coincide.
const mixStagger = 50 * time.Millisecond

type mixCase struct {
	name   string
	hasTLS bool
	// isEncrypted replaces each value by random bytes, as an encrypting API server writes.
	isEncrypted bool
	// connections is the number to each member, or 0 for one.
	connections int
	// prepare is not measured. pace starts the calls.
	prepare, pace func(*controlPlane)
	// per is the kind of latency by whose count the CPU time is divided, if any.
	per string
}

var mixCases = []mixCase{
	{name: "plain", prepare: (*controlPlane).prepareMix, pace: (*controlPlane).paceMix},
	{name: "TLS", prepare: (*controlPlane).prepareMix, pace: (*controlPlane).paceMix, hasTLS: true},
	{name: "encrypted", prepare: (*controlPlane).prepareMix, pace: (*controlPlane).paceMix, isEncrypted: true},
}

var singleCases = []mixCase{
	{name: "fan-out", prepare: (*controlPlane).prepareFanOut, pace: (*controlPlane).paceFanOut, per: "event", connections: 50},
	{name: "txns", prepare: func(*controlPlane) {}, pace: (*controlPlane).paceTxns, per: "write"},
}

// mixRun is what one table reports.
type mixRun struct {
	nodes, rounds int
	duration      time.Duration
	// distance is nil for a single member, which has no relays and no delayed syncs.
	distance   *distance
	workloads  []workload
	subjects   []subject
	isTogether bool
}

// mix measures what everyday loads cost, at fixed rates.
func mix(args []string) error {
	fs := flag.NewFlagSet("mix", flag.ExitOnError)
	var run mixRun
	nodes := fs.String("nodes", "1000", "a list of sizes of the Kubernetes cluster, such as 100,350; all rates of the mix are proportional to it")
	fs.DurationVar(&run.duration, "duration", time.Minute, "of each measurement")
	fs.IntVar(&run.rounds, "rounds", 1, "rounds on new members; medians are reported")
	fs.BoolVar(&run.isTogether, "together", false, "run the servers at once, so that the host's drift cancels out; reports no latencies")
	only := fs.String("only", "", "regular expression of the cases: plain, TLS and encrypted have three members, fan-out and txns have one")
	apart := fs.String("distance", "zones", "for three members, a list of "+distanceSyntax)
	parent := fs.String("dir", "/dev/shm", "where the members keep their data; a disk adds its own time to each sync")
	before := fs.String("before", "", "another build of rusd, measured beside this one; with -etcd=false, ratios are to that build")
	withEtcd := fs.Bool("etcd", true, "compare with etcd")
	compresses := fs.Bool("compressed", false, "also measure rusd with --peer-compress-prefixes")
	volume := volumeFlag(fs)
	fs.Parse(args)
	sizes, errSizes := list(*nodes, strconv.Atoi)
	distances, errDistances := list(*apart, parseDistance)
	wanted, errWanted := regexp.Compile(*only)
	if err := first(errSizes, errDistances, errWanted); err != nil {
		return fmt.Errorf("reading -nodes, -distance and -only: %w", err)
	}
	isUnwanted := func(c mixCase) bool { return !wanted.MatchString(c.name) }
	ofThree, ofOne := slices.DeleteFunc(slices.Clone(mixCases), isUnwanted), slices.DeleteFunc(slices.Clone(singleCases), isUnwanted)
	if min(len(ofThree)+len(ofOne), len(sizes), len(distances), run.rounds) < 1 || slices.Min(sizes) < 1 || run.duration < time.Second || fs.NArg() > 0 {
		return errors.New("nothing to measure: -only must match a case, -distance must name one, -nodes and -rounds must be positive, and -duration at least 1s")
	}
	if run.subjects = mixSubjects(*withEtcd, *before, *compresses); run.isTogether && len(run.subjects) < 2 {
		return errors.New("-together needs two servers: remove -etcd=false, or add -before")
	}
	if *volume != "" && len(ofOne) > 0 {
		return errors.New("-volume is only for three members: choose their cases, as in -only plain")
	}
	dir, err := useTempDirIn(*parent)
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	// These come first, because the relays raise the number of the runtime's processors.
	if err := run.compare("one member", fmt.Sprintf("One member with data in %s, and no delays.", *parent), ofOne); err != nil {
		return err
	}
	for _, d := range distances {
		for _, size := range sizes {
			three := run
			three.nodes, three.distance, d.volume = size, d, *volume
			conditions := fmt.Sprintf("Clusters of three with data in %s. %s", *parent, d.conditions())
			if err := three.compare(fmt.Sprintf("%d nodes, %v", size, d), conditions, ofThree); err != nil {
				return err
			}
		}
	}
	return nil
}

// compare prints one table.
func (run mixRun) compare(title, conditions string, cases []mixCase) (err error) {
	if len(cases) == 0 {
		return nil
	}
	if run.workloads, err = podWorkloads("", max(1, 3*run.nodes)); err != nil {
		return err
	}
	rep, atOnce := newReport(), 1
	if rep.title = title; run.isTogether {
		rep.title, atOnce = title+", at once", len(run.subjects)
	}
	for round := 1; round <= run.rounds; round++ {
		for _, c := range cases {
			for subjects := range slices.Chunk(run.subjects, atOnce) {
				if err := run.measure(rep, round, c, subjects); err != nil {
					return fmt.Errorf("%s, %s: %w", title, c.name, err)
				}
			}
		}
	}
	conditions = fmt.Sprintf("%s. %s Medians of %d rounds of %v.", machine(), conditions, run.rounds, run.duration)
	if run.isTogether {
		fmt.Printf("\n%s\n\n%s\n", conditions, rep.paired())
	} else {
		fmt.Println("\n" + rep.markdown(conditions, ""))
	}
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

// measure starts new members for each subject, and then runs their loads at once.
func (run mixRun) measure(rep *report, round int, c mixCase, subjects []subject) error {
	sides := make([]*mixSide, len(subjects))
	for i, sub := range subjects {
		sides[i] = &mixSide{mixRun: run, mixCase: c, recorder: recorder{subject: sub.name, round: round}}
		defer sides[i].close()
		if err := sides[i].start(sub); err != nil {
			return fmt.Errorf("%s: %w", sub.name, err)
		}
	}
	var loads []<-chan error
	for _, side := range sides {
		fmt.Printf("  %-12s round %d  %s: the load begins, and the first member is process %d\n", side.subject, round, c.name, side.members.Members[0].Pid())
		loads = append(loads, async(side.load))
		time.Sleep(mixStagger)
	}
	var failure error
	for i, side := range sides {
		if err := <-loads[i]; err != nil {
			failure = errors.Join(failure, fmt.Errorf("%s: %w", side.subject, err))
		}
		rep.add(side.subject, side.measures)
	}
	return failure
}
