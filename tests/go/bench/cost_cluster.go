package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"rusd/tests/harness"
)

const (
	clusterCostPuts = 300
	// clusterCostPause lets all members finish a put, so that no two share a message or a sync.
	clusterCostPause = 10 * time.Millisecond
)

// clusterCounts has a sum over the members for each of clusterUnits.
type clusterCounts [3]float64

var clusterUnits = [...]string{"peer messages", "log syncs", "wake-ups"}

// clusterBudget is the most that one put may cost three members. Each follower gets an append, acknowledges it, and
// gets the commit index. A put at a follower is forwarded first.
var clusterBudget = []struct {
	at   string
	most clusterCounts
}{
	{"the leader", clusterCounts{6.5, 3.2, 24}},
	{"a follower", clusterCounts{7.5, 3.2, 26}},
}

// checkCluster compares the cost of a put on three members with clusterBudget.
func checkCluster(bin string) error {
	cpu, err := allowedCPU()
	if err != nil {
		return err
	}
	// On a disk, a sync sleeps a number of times that depends on the file system.
	defer os.Setenv("TMPDIR", os.TempDir())
	os.Setenv("TMPDIR", "/dev/shm")
	kind := harness.Options{Bin: bin, Under: []string{"taskset", "-c", strconv.Itoa(cpu)}}
	members, err := harness.StartCluster(slices.Repeat([]harness.Options{kind}, 3), "--heartbeat-interval=500", "--election-timeout=5000")
	if err != nil {
		return err
	}
	defer members.Close()
	c := &cluster{Cluster: members}
	leader, err := c.Leader()
	if err != nil {
		return err
	}
	time.Sleep(settleFor)
	var problems error
	for i, m := range []*harness.Member{leader, c.others(leader)[0]} {
		cost, err := c.putCost(m)
		if err != nil {
			return err
		}
		problems = errors.Join(problems, cost.check(clusterBudget[i].at, clusterBudget[i].most))
	}
	return problems
}

// check prints each count beside its budget. A count below 1 means that the measurement is broken.
func (cost clusterCounts) check(at string, most clusterCounts) (problems error) {
	for i, unit := range clusterUnits {
		line := fmt.Sprintf("a put at %s of three members takes %.2f %s, against its budget of %g", at, cost[i], unit, most[i])
		fmt.Println(line)
		if !(1 <= cost[i] && cost[i] <= most[i]) {
			problems = errors.Join(problems, fmt.Errorf("%s: if that is justified, change tests/go/bench/cost_cluster.go", line))
		}
	}
	return problems
}

// putCost sends one put at a time, and subtracts an idle period of the same length.
func (c *cluster) putCost(at *harness.Member) (cost clusterCounts, err error) {
	before, errBefore := c.countsSoFar()
	began := time.Now()
	for n := range clusterCostPuts {
		ctx, cancel := context.WithTimeout(context.Background(), harness.Patience)
		_, err := pb.NewKVClient(at.Conn).Put(ctx, &pb.PutRequest{Key: key(n), Value: value(costValueSize)})
		if cancel(); err != nil {
			return cost, err
		}
		time.Sleep(clusterCostPause)
	}
	took := time.Since(began)
	busy, errBusy := c.countsSoFar()
	time.Sleep(took)
	idle, errIdle := c.countsSoFar()
	for i := range cost {
		// A thread that exits takes its count with it.
		cost[i] = (busy[i] - before[i] - max(idle[i]-busy[i], 0)) / clusterCostPuts
	}
	return cost, first(errBefore, errBusy, errIdle)
}

func (c *cluster) countsSoFar() (sum clusterCounts, err error) {
	for _, m := range c.Members {
		messages, errMessages := harness.ScrapeSeries(m.ClientURL+"/metrics", "rusd_raft_peer_messages_sent_total")
		syncs, errSyncs := harness.ScrapeSeries(m.ClientURL+"/metrics", "etcd_disk_wal_fsync_duration_seconds_count")
		wakeUps, errWakeUps := harness.WakeUps(m.Pid())
		sum = clusterCounts{sum[0] + messages, sum[1] + syncs, sum[2] + float64(wakeUps)}
		err = first(err, errMessages, errSyncs, errWakeUps)
	}
	return sum, err
}
