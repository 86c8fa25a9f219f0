package operations

import (
	"encoding/json"
	"fmt"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	h "rusd/tests/harness"
)

var (
	selector = regexp.MustCompile(`\b((?:etcd|grpc|process|go|os)_\w+)\{([^}]*)\}`)
	// Labels that Prometheus adds stand in the mixin as placeholders, and do not match.
	matcher = regexp.MustCompile(`\b([a-zA-Z_]{2,})(=~|!=|=)"([^"$]*)"`)
)

// mixinModule has etcd's alerts and dashboards. It is apart from the modules of the server, so it has its own pin.
const mixinModule = "go.etcd.io/etcd/v3@v3.7.3"

// mixin is the source of those alerts and dashboards.
func mixin(t *testing.T) (source string) {
	download := exec.Command("go", "mod", "download", "-json", mixinModule)
	download.Dir = t.TempDir()
	var module struct{ Dir string }
	h.Check(t, json.Unmarshal(h.Need(download.Output())(t), &module))
	for _, path := range h.Need(filepath.Glob(module.Dir + "/contrib/mixin/*/*.libsonnet"))(t) {
		source += read(path)
	}
	return source
}

// selects says whether a scrape has a series of this name that meets the matchers.
func selects(scrape, name, matchers string) bool {
series:
	for _, line := range regexp.MustCompile(`(?m)^`+name+`[{ ].*`).FindAllString(scrape, -1) {
		for _, m := range matcher.FindAllStringSubmatch(matchers, -1) {
			if regexp.MustCompile(`[{,]`+m[1]+`="(`+m[3]+`)"`).MatchString(line) == (m[2] == "!=") {
				continue series
			}
		}
		return true
	}
	return false
}

func TestEveryQueryOfTheMixinFindsItsSeries(t *testing.T) {
	t.Parallel()
	selectors := selector.FindAllStringSubmatch(mixin(t), -1)
	if len(selectors) < 50 {
		t.Fatalf("only %d selectors: the mixin has moved, or is written otherwise", len(selectors))
	}
	c := cluster(t, "--metrics=extensive")
	leader := c.Members[0]
	h.Check(t, c.Lead(leader))
	h.Need(pb.NewKVClient(leader.Conn).Put(t.Context(), &pb.PutRequest{Key: []byte("k")}))(t)
	// The alerts about members group by this label.
	await(t, `etcd_network_peer_round_trip_time_seconds_count{To="`, func() string { return get(t, leader.ClientURL+"/metrics") })
	c.Members[2].Kill()
	failures := regexp.MustCompile(fmt.Sprintf(`etcd_network_peer_sent_failures_total\{To="%x"\} [1-9]`, c.Members[2].ID))
	h.Check(t, h.Until(patience, func() error {
		scrape := get(t, leader.ClientURL+"/metrics")
		var missing []string
		for _, s := range selectors {
			if !selects(scrape, s[1], s[2]) {
				missing = append(missing, s[0])
			}
		}
		if !failures.MatchString(scrape) {
			missing = append(missing, failures.String())
		}
		if missing != nil {
			return fmt.Errorf("no series for\n%s", strings.Join(missing, "\n"))
		}
		return nil
	}))
}
