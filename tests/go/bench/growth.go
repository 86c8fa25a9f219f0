package main

import (
	"context"
	"flag"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/emptypb"

	"rusd/tests/harness"
)

// growthSet is a kind of thing that a member has many of, and the calls that are timed beside them.
type growthSet struct {
	name  string
	usual int
	// viaProxy sends the calls through grpc-proxy, and counts its CPU time too.
	viaProxy bool
	begin    func(g *grower)
	add      growthStep
	// Together they leave the size as it was.
	calls []growthCall
}

type growthStep func(g *grower, n int)

type growthCall struct {
	name  string
	times int
	run   growthStep
}

// grower calls one member. Any error ends the benchmark.
type grower struct {
	ctx    context.Context
	member *harness.Server
	target *harness.Server
	conn   *grpc.ClientConn
	size   int
	// open has the function that cancels each waiting call.
	open sync.Map
	// tools is the CPU time of the commands that have ended.
	tools time.Duration
}

func (g *grower) call(method string, request proto.Message) {
	g.ask(method, request, &emptypb.Empty{})
}

func (g *grower) ask(method string, request, response proto.Message) {
	if !strings.Contains(method, ".") {
		method = "etcdserverpb." + method
	}
	harness.Must(0, g.conn.Invoke(g.ctx, "/"+method, request, response))
}

// post calls the JSON gateway.
func (g *grower) post(path, body string) {
	response := harness.Must(http.Post(g.target.ClientURL+"/v3/"+path, "application/json", strings.NewReader(body)))
	defer response.Body.Close()
	if text := harness.Must(io.ReadAll(response.Body)); response.StatusCode != http.StatusOK {
		panic(fmt.Sprintf("%s: %s", path, text))
	}
}

func (g *grower) tool(bin string, args ...string) {
	cmd := exec.Command(bin, args...)
	cmd.Dir, cmd.Env = g.member.Dir, harness.CleanEnv()
	if out, err := cmd.CombinedOutput(); err != nil {
		panic(fmt.Sprintf("%s: %v: %s", cmd, err, out))
	}
	g.tools += cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
}

func (g *grower) cpu() time.Duration {
	used := g.tools + harness.Must(harness.CPU(g.member.Pid()))
	if g.target != g.member {
		used += harness.Must(harness.CPU(g.target.Pid()))
	}
	return used
}

// grow adds things until there are so many, and waits for the background work that follows.
func (g *grower) grow(add growthStep, size int) {
	const callers = 32
	var all sync.WaitGroup
	for caller := range callers {
		all.Go(func() {
			for n := g.size + caller; n < size; n += callers {
				add(g, n)
			}
		})
	}
	all.Wait()
	g.size = size
	for busy, tries := true, 0; busy && tries < 100; tries++ {
		before := g.cpu()
		time.Sleep(200 * time.Millisecond)
		busy = g.cpu()-before > 10*time.Millisecond
	}
}

// measure returns the median CPU time of each call, at the usual size and at ten times that.
func (set growthSet) measure(parent string) (costs [2][]time.Duration) {
	dir := harness.Must(os.MkdirTemp(parent, "growth-"))
	defer os.RemoveAll(dir)
	member := harness.Must(harness.Start(harness.Options{Bin: harness.SubjectBin(), Dir: dir, Flags: []string{"--bcrypt-cost=4"}}))
	defer member.Close()
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Minute)
	defer cancel()
	g := &grower{ctx: ctx, member: member, target: member}
	if set.viaProxy {
		g.target = harness.Must(harness.StartProxy(harness.SubjectBin(), "grpc-proxy", "--endpoints="+member.Addr))
		defer g.target.Close()
	}
	g.conn = harness.Must(harness.Dial(g.target.Addr))
	defer g.conn.Close()
	if set.begin != nil {
		set.begin(g)
	}
	for i, size := range []int{set.usual, 10 * set.usual} {
		g.grow(set.add, size)
		for _, call := range set.calls {
			var each []float64
			for n := range call.times {
				before := g.cpu()
				call.run(g, size+n)
				each = append(each, float64(g.cpu()-before))
			}
			costs[i] = append(costs[i], time.Duration(median(each)))
		}
	}
	return costs
}

// growthRatios times the calls and commands that the other benchmarks leave out.
func growthRatios(args []string) error {
	fs := flag.NewFlagSet("growth", flag.ExitOnError)
	only := fs.String("only", "", "regular expression of the sets to measure, as in the second column")
	parent := fs.String("dir", "", "where the member keeps its data (default: the temporary directory)")
	fs.Parse(args)
	fmt.Printf("%s. Median CPU time of one call in the member, the proxy and the tool, at a usual size and at ten times that. "+
		"A call with * returns or reads all of it.\n\n| Call | Usual size | µs | At ten times, µs | Ratio |\n|---|---|---:|---:|---:|\n", machine())
	for _, set := range slices.DeleteFunc(growthSets(), func(set growthSet) bool { return !selects(*only, set.name) }) {
		costs := set.measure(*parent)
		for i, call := range set.calls {
			usual, large := costs[0][i], costs[1][i]
			fmt.Printf("| %s | %d %s | %d | %d | %.1f |\n", call.name, set.usual, set.name, usual.Microseconds(), large.Microseconds(), float64(large)/float64(usual))
		}
	}
	return nil
}

// offline is a command of rusdutl, which reads the snapshot file or what was restored from it.
func offline(name string, args ...string) growthCall {
	return growthCall{"rusdutl " + name + " *", 1, func(g *grower, _ int) {
		if name == "snapshot restore" {
			harness.Must(0, os.RemoveAll(filepath.Join(g.member.Dir, "restored")))
		}
		g.tool(harness.RusdutlBin(), append(strings.Fields(name), args...)...)
	}}
}
