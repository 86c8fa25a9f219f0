package main

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"

	"rusd/tests/harness"
)

var backupRows = [...]string{
	"snapshot, MB",
	"save, s",
	"save: processor time of the server, s",
	"save: peak memory of the server, MB",
	"restore, s",
	"restore: peak memory of the tool, MB",
	"restore and start, until it answers, s",
	"start: peak memory of the server, MB",
}

// backups saves and restores the same keys with etcd and with rusd. Before that,
// it measures the continuous backup.
func backups(args []string) error {
	fs := flag.NewFlagSet("backup", flag.ExitOnError)
	keys := fs.Int("keys", 1_000_000, "keys")
	valueSize := fs.Int("value", 256, "bytes of a value")
	rounds := fs.Int("rounds", 3, "alternate rounds; medians are reported")
	parent := fs.String("dir", "", "where the servers keep their data (default: the temporary directory)")
	duration := fs.Duration("duration", 10*time.Second, "of each put load beside the continuous backup")
	only := fs.String("only", "", `"snapshot" or "continuous" (default: both)`)
	fs.Parse(args)
	dir, err := os.MkdirTemp(*parent, "rusd-backup-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	if *only != "snapshot" {
		if err := continuous(dir, *rounds, *keys, *valueSize, *duration); err != nil || *only == "continuous" {
			return err
		}
		fmt.Println()
	}
	flags := []string{"--quota-backend-bytes=8589934592"}
	subjects := []subject{{"etcd", harness.EtcdBin(), flags}, {"rusd", harness.SubjectBin(), flags}}
	tools := []string{harness.EtcdutlBin(), harness.RusdutlBin()}

	// Both begin with one snapshot, so that only the faster has to be filled.
	seed := filepath.Join(dir, "seed.db")
	_, srv, err := startTime(subjects[1], dir)
	if err != nil {
		return err
	}
	if _, err = fillKeys(srv.Addr, *keys, *valueSize); err == nil {
		_, err = save(srv, seed)
	}
	srv.Close()
	if err != nil {
		return err
	}

	var values [2][len(backupRows)][]float64
	for range *rounds {
		for side, s := range subjects {
			round, err := restoreAndSave(s, tools[side], seed, filepath.Join(dir, s.name))
			if err != nil {
				return fmt.Errorf("%s: %w", s.name, err)
			}
			for row, value := range round {
				values[side][row] = append(values[side][row], value)
			}
		}
	}
	fmt.Printf("| %d keys of %d bytes | etcd | rusd | etcd / rusd |\n|---|---|---|---|\n", *keys, *valueSize)
	for row, name := range backupRows {
		etcd, rusd := median(values[0][row]), median(values[1][row])
		fmt.Printf("| %s | %.2f | %.2f | %.2f |\n", name, etcd, rusd, etcd/rusd)
	}
	return nil
}

// runTool returns how long a program took, and its peak memory in bytes.
func runTool(bin string, args ...string) (time.Duration, int64, error) {
	cmd, begin := exec.Command(bin, args...), time.Now()
	if out, err := cmd.CombinedOutput(); err != nil {
		return 0, 0, fmt.Errorf("%s: %w\n%s", cmd, err, out)
	}
	return time.Since(begin), cmd.ProcessState.SysUsage().(*syscall.Rusage).Maxrss << 10, nil
}

func save(srv *harness.Server, file string) (time.Duration, error) {
	took, _, err := runTool(harness.EtcdctlBin(), "--endpoints", srv.Addr, "snapshot", "save", file)
	return took, err
}

// restoreAndSave returns a value for each of backupRows.
func restoreAndSave(s subject, tool, seed, dir string) ([]float64, error) {
	defer os.RemoveAll(dir)
	restored, toolPeak, err := runTool(tool, "snapshot", "restore", seed, "--bump-revision=0", "--data-dir", filepath.Join(dir, "data"))
	if err != nil {
		return nil, err
	}
	started, srv, err := startTime(s, dir)
	if err != nil {
		return nil, err
	}
	defer srv.Close()
	if s.name == "rusd" {
		// A member that is alone begins with a checkpoint, which is no part of a save.
		err = harness.Until(10*time.Minute, func() error {
			_, err := os.Stat(filepath.Join(srv.DataDir(), "member", "snap", "db", "CHECKPOINT"))
			return err
		})
	}
	_, startPeak, errStart := harness.RSS(srv.Pid())
	// The peak is counted anew from here.
	errReset := os.WriteFile(fmt.Sprintf("/proc/%d/clear_refs", srv.Pid()), []byte("5"), 0)
	before, errBefore := harness.CPU(srv.Pid())
	saved, errSave := save(srv, filepath.Join(dir, "saved.db"))
	after, errAfter := harness.CPU(srv.Pid())
	_, savePeak, errPeak := harness.RSS(srv.Pid())
	file, errFile := os.Stat(filepath.Join(dir, "saved.db"))
	if err := errors.Join(err, errStart, errReset, errBefore, errSave, errAfter, errPeak, errFile); err != nil {
		return nil, err
	}
	mb := func(bytes int64) float64 { return float64(bytes) / 1e6 }
	return []float64{
		mb(file.Size()), saved.Seconds(), (after - before).Seconds(), mb(savePeak),
		restored.Seconds(), mb(toolPeak), (restored + started).Seconds(), mb(startPeak),
	}, nil
}
