package explorer

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// config has the settings of a run. A setting that is absent has its first value.
type config map[string]string

// setting is one dimension of a configuration. A value that is listed twice is drawn twice as often.
type setting struct {
	name   string
	values []string
	// fits looks at the settings above this one.
	fits func(config) bool
}

var settings = []setting{
	{"members", []string{"1", "1", "3"}, nil},
	{"membership", []string{"manual", "auto"}, with("members")},
	{"engine", []string{"store", "store", "redb", "sled"}, nil},
	{"security", []string{"none", "none", "tls", "auth"}, nil},
	{"etcd", []string{"none", "none", "none", "none", "none", "3.6", "3.7"}, nil},
	{"backup", []string{"none", "directory", "s3", "s3"}, nil},
	{"encryption", []string{"off", "off", "off", "on"}, with("backup")},
	{"restore-if-empty", []string{"off", "on"}, func(c config) bool {
		return c.has("backup") && c.has("members") == c.has("membership") && !c.has("etcd")
	}},
	{"quota-mib", []string{"0", "0", "0", "0", "4", "4", "8"}, nil},
	{"memory-mib", []string{"0", "0", "0", "128"}, nil},
	// etcd allocates 128 MB for its log.
	{"disk-mib", []string{"0", "0", "0", "0", "32"}, func(c config) bool { return !c.has("etcd") }},
	// At 25 a proof can still replay, and at 115 writes are about to be slowed down.
	{"index-percent", []string{"0", "0", "0", "0", "25", "100", "115", "115"}, func(c config) bool {
		return c.has("memory-mib") && !c.has("quota-mib") && !c.has("disk-mib") && c["engine"] != "sled"
	}},
	{"housekeeping", []string{"default", "eager"}, nil},
	{"paths", []string{"plain", "spaces"}, nil},
	{"operator", []string{"patient", "interrupts", "interrupts", "interrupts"}, nil},
	{"traffic", []string{"off", "on"}, nil},
}

// has says whether a setting differs from its first value.
func (c config) has(name string) bool { return c[name] != "" }

// bytes is the value of a setting in MiB, or 0.
func (c config) bytes(name string) int {
	mib, _ := strconv.Atoi(c[name])
	return mib << 20
}

func with(name string) func(config) bool { return func(c config) bool { return c.has(name) } }

// action is an entry of the tables of operations and faults.
type action struct {
	name string
	// weight is its share of the draws.
	weight float64
	// variants are separated by spaces. A step has one of them.
	variants string
	// fits says whether it applies to a configuration; nil means always.
	fits func(config) bool
	// do returns early if the step makes no sense in the present state, as in a shortened plan.
	do func(*world, turn)
}

func actionNamed(name string) (action, bool) {
	all := slices.Concat(clientWork, commands, faults, atSize, []action{growing, healing})
	if i := slices.IndexFunc(all, func(a action) bool { return a.name == name }); i >= 0 {
		return all[i], true
	}
	return action{}, false
}

// step is written as NAME/VARIANT:MEMBER:SALT. Member 0 is the leader. The salt seeds all other choices of the step,
// so a step keeps its meaning when others are left out.
type step struct {
	name, variant string
	member, salt  int
}

func (s step) String() string {
	return fmt.Sprintf("%s:%d:%d", strings.TrimSuffix(s.name+"/"+s.variant, "/"), s.member, s.salt)
}

// turn is a step as an action sees it.
type turn struct {
	*rand.Rand
	variant string
	m       *member
}

func pick[T any](t turn, values ...T) T { return values[t.IntN(len(values))] }

// plan is all that a seed decides. It is written as NAME=VALUE... STEP...
type plan struct {
	config config
	steps  []step
}

func (p plan) String() string {
	var words []string
	for _, s := range settings {
		if p.config.has(s.name) {
			words = append(words, s.name+"="+p.config[s.name])
		}
	}
	for _, s := range p.steps {
		words = append(words, s.String())
	}
	return strings.Join(words, " ")
}

// through leaves out the steps after this one.
func (p plan) through(step int) plan { return plan{p.config, p.steps[:min(step+1, len(p.steps))]} }

func parsePlan(text string) (plan, error) {
	p := plan{config: config{}}
	for word := range strings.FieldsSeq(text) {
		if name, value, is := strings.Cut(word, "="); is {
			i := slices.IndexFunc(settings, func(s setting) bool { return s.name == name })
			if i < 0 || !slices.Contains(settings[i].values, value) {
				return p, fmt.Errorf("%q is not in the table of settings", word)
			}
			if value != settings[i].values[0] {
				p.config[name] = value
			}
			continue
		}
		var s step
		head, numbers, _ := strings.Cut(word, ":")
		s.name, s.variant, _ = strings.Cut(head, "/")
		_, err := fmt.Sscanf(numbers, "%d:%d", &s.member, &s.salt)
		a, known := actionNamed(s.name)
		if err != nil || !known || s.member < 0 || !slices.Contains(strings.Split(a.variants, " "), s.variant) {
			return p, fmt.Errorf("%q is no step: write NAME/VARIANT:MEMBER:SALT, with names from the tables", word)
		}
		p.steps = append(p.steps, s)
	}
	return p, nil
}

// dice returns a generator that depends only on its labels. So a new entry in a table changes only the draws that it
// wins, and known seeds keep most of their steps.
func dice(labels ...any) *rand.Rand {
	sum := sha256.Sum256(fmt.Appendln(nil, labels...))
	return rand.New(rand.NewPCG(binary.BigEndian.Uint64(sum[:]), binary.BigEndian.Uint64(sum[8:])))
}

// drawPlan draws two episodes. Each has work, one or two faults with more work, and a recovery.
func drawPlan(seed uint64) plan {
	p := plan{config: config{}}
	for _, s := range settings {
		if value := s.values[dice(seed, s.name).IntN(len(s.values))]; value != s.values[0] && (s.fits == nil || s.fits(p.config)) {
			p.config[s.name] = value
		}
	}
	for episode := range 2 {
		tables := [][]action{clientWork, commands, faults, clientWork}
		if dice(seed, episode).IntN(2) == 0 {
			tables = append(tables, faults)
		}
		for _, table := range append(tables, slices.Concat(clientWork, commands), []action{healing}) {
			p.steps = append(p.steps, drawStep(seed, p, table))
		}
	}
	if isLarge(p.config) {
		p.steps = slices.Insert(p.steps, 0, drawStep(seed, p, []action{growing}))
	}
	for _, a := range atSize {
		if a.fits(p.config) {
			p.steps = append(p.steps, drawStep(seed, p, []action{a}))
		}
	}
	return p
}

func drawStep(seed uint64, p plan, table []action) (s step) {
	best := math.Inf(1)
	for _, a := range table {
		d := dice(seed, len(p.steps), a.name)
		if score := d.ExpFloat64() / a.weight; score < best && (a.fits == nil || a.fits(p.config)) {
			variants := strings.Split(a.variants, " ")
			best, s = score, step{a.name, variants[d.IntN(len(variants))], d.IntN(4), d.IntN(1000)}
		}
	}
	return s
}

func TestAPrintedPlanIsThePlan(t *testing.T) {
	for seed := range uint64(200) {
		drawn := drawPlan(seed)
		parsed, err := parsePlan(drawn.String())
		if err != nil || !maps.Equal(parsed.config, drawn.config) || !slices.Equal(parsed.steps, drawPlan(seed).steps) {
			t.Fatalf("seed %d: %s became %s: %v", seed, drawn, parsed, err)
		}
	}
}

func TestEveryVariantIsDrawn(t *testing.T) {
	drawn := map[string]bool{}
	for seed := range uint64(1000) {
		for _, s := range drawPlan(seed).steps {
			drawn[s.name+"/"+s.variant] = true
		}
	}
	for _, a := range slices.Concat(clientWork, commands, faults) {
		for variant := range strings.SplitSeq(a.variants, " ") {
			if !drawn[a.name+"/"+variant] {
				t.Errorf("none of 1,000 seeds has %s/%s", a.name, variant)
			}
		}
	}
}
