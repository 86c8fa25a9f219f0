package main

import (
	"context"
	"fmt"
	"os/exec"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	h "rusd/tests/harness"
)

func TestMain(m *testing.M) {
	interceptSyncs()
	m.Run()
}

func TestASickLeaderHandsOverAndDoctorNamesTheCause(t *testing.T) {
	if h.SelfCheck() {
		t.Skip("a sick leader of etcd stays")
	}
	cases := map[string]faultCase{"slow_disk": slowDisk("leader", 600*time.Millisecond), "broken_link": cutLink}
	// A loaded machine starves the other members too.
	if !testing.Short() {
		cases["starved"] = starvedLeader
	}
	for cause, c := range cases {
		t.Run(cause, func(t *testing.T) {
			t.Parallel()
			f := h.Need(startFaulty(h.Options{Bin: h.SubjectBin()}, faultyOptions{isRelayed: c.isRelayed}))(t)
			defer f.close()
			leader := h.Need(f.Leader())(t)
			followers := f.without(leader)
			c.sicken(f, leader, followers[0])
			h.Check(t, h.Until(2*h.Patience, func() error {
				ctx, cancel := context.WithTimeout(t.Context(), time.Second)
				defer cancel()
				if _, err := pb.NewKVClient(followers[0].Conn).Put(ctx, &pb.PutRequest{Key: []byte("k")}); err != nil {
					return err
				}
				if status, err := followers[0].Status(); err != nil || status.Leader == leader.ID {
					return fmt.Errorf("%s still leads: %v", leader.Name, err)
				}
				out, _ := exec.Command(h.RusdctlBin(), "doctor", "--endpoints="+followers[1].ClientURL).CombinedOutput()
				if said := string(out); !strings.Contains(said, strings.ReplaceAll(cause, "_", "-")) || strings.Contains(said, "1 can fail") {
					return fmt.Errorf("doctor says:\n%s", said)
				}
				return nil
			}))
		})
	}
}
