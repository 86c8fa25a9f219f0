package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"rusd/tests/harness"
)

var continuousRows = [...]string{
	"puts a second without backup",
	"puts a second with backup",
	"with / without",
	"p99 without backup, ms",
	"p99 with backup, ms",
	"with / without",
	"acknowledged writes lost by kill -9, s",
	"replay, changes a second",
	"replay: peak memory of the tool, MB",
}

// continuous measures the continuous backup of one member to a directory.
func continuous(dir string, rounds, keys, valueSize int, duration time.Duration) error {
	var values [len(continuousRows)][]float64
	for range rounds {
		round, err := continuousRound(filepath.Join(dir, "continuous"), keys, valueSize, duration)
		if err != nil {
			return err
		}
		for row, value := range round {
			values[row] = append(values[row], value)
		}
	}
	fmt.Printf("| continuous backup, 256 clients, %v | rusd |\n|---|---:|\n", duration)
	for i, row := range continuousRows {
		fmt.Printf("| %s | %s |\n", row, short(median(values[i])))
	}
	return nil
}

// putsThenKill returns the load's result, and the last revision.
func putsThenKill(dir string, l load, ready func() error, flags ...string) (*result, int64, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, 0, err
	}
	_, srv, err := startTime(subject{"rusd", harness.SubjectBin(), append(flags, "--quota-backend-bytes=8589934592")}, dir)
	if err != nil {
		return nil, 0, err
	}
	defer srv.Close()
	conn, err := harness.Dial(srv.Addr)
	if err != nil {
		return nil, 0, err
	}
	defer conn.Close()
	if err := harness.Until(time.Minute, ready); err != nil {
		return nil, 0, err
	}
	l.addr = srv.Addr
	res, err := l.run()
	if err != nil {
		return nil, 0, err
	}
	if res.errors > 0 {
		return nil, 0, fmt.Errorf("%d puts failed, the first with %s", res.errors, res.first)
	}
	last, err := pb.NewKVClient(conn).Range(context.Background(), &pb.RangeRequest{Key: []byte("k")})
	return res, last.GetHeader().GetRevision(), err
}

// archivedRevision is the newest revision that the archive can restore.
func archivedRevision(url string) (int64, error) {
	out, err := exec.Command(harness.RusdutlBin(), "backup", "list", url, "-wjson").Output()
	if err != nil {
		return 0, err
	}
	var listed struct {
		Windows []struct{ To struct{ Revision int64 } }
	}
	if err := json.Unmarshal(out, &listed); err != nil || len(listed.Windows) == 0 {
		return 0, errors.Join(err, errors.New("the archive has no window"))
	}
	return listed.Windows[len(listed.Windows)-1].To.Revision, nil
}

// continuousRound returns a value for each of continuousRows.
func continuousRound(dir string, keys, valueSize int, duration time.Duration) ([]float64, error) {
	defer os.RemoveAll(dir)
	archive, err := filepath.Abs(filepath.Join(dir, "archive"))
	if err != nil {
		return nil, err
	}
	url := "file://" + archive
	l := load{clients: 256, duration: duration, make: func(int) operation { return newPut(keys, valueSize) }}
	without, _, err := putsThenKill(filepath.Join(dir, "without"), l, func() error { return nil })
	if err != nil {
		return nil, err
	}
	hasBase := func() error { _, err := archivedRevision(url); return err }
	with, last, err := putsThenKill(filepath.Join(dir, "with"), l, hasBase, "--backup-url="+url)
	if err != nil {
		return nil, err
	}
	archived, err := archivedRevision(url)
	if err != nil {
		return nil, err
	}
	// Without later bases, the restore replays every change.
	bases, _ := filepath.Glob(archive + "/*/base/*")
	for _, base := range bases[1:] {
		os.Remove(base)
	}
	took, peak, err := runTool(harness.RusdutlBin(), "backup", "restore", url, "--data-dir", filepath.Join(dir, "restored"))
	before, after := ms(without.hist.quantile(0.99)), ms(with.hist.quantile(0.99))
	return []float64{
		without.rate(), with.rate(), with.rate() / without.rate(), before, after, after / before,
		float64(last-archived) / with.rate(), float64(archived) / took.Seconds(), float64(peak) / 1e6,
	}, err
}
