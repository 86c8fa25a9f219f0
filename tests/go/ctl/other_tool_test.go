package ctl

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	h "rusd/tests/harness"
)

// The commands come from --help, so a new command of one tool fails this test until the other tool knows it.
func TestEachToolNamesTheOtherForItsCommands(t *testing.T) {
	needRusdctl(t)
	programs := map[string]string{"rusdctl": h.RusdctlBin(), "rusdutl": h.RusdutlBin()}
	commands := func(tool, group string) (names []string) {
		help := h.Need(execute(programs[tool], strings.Fields(group+"--help")...))(t)
		for _, match := range regexp.MustCompile(`(?m)^  ([a-z][a-z-]*)  `).FindAllStringSubmatch(help, -1) {
			names = append(names, match[1])
		}
		if len(names) == 0 {
			t.Fatalf("no command in:\n%s", help)
		}
		return names
	}
	for tool, other := range map[string]string{"rusdctl": "rusdutl", "rusdutl": "rusdctl"} {
		for _, group := range []string{"", "snapshot ", "backup "} {
			own := commands(tool, group)
			for _, name := range commands(other, group) {
				if !slices.Contains(own, name) {
					_, err := execute(programs[tool], strings.Fields(group+name)...)
					h.Check(t, lacks(err, "`"+other+" "+group+name+"`"))
				}
			}
		}
		_, err := execute(programs[tool], "member", "list")
		h.Check(t, lacks(err, "`etcdctl member`"))
	}
	_, err := execute(h.RusdutlBin(), "--endpoints=127.0.0.1:0", "get", "a")
	h.Check(t, lacks(err, "or run rusdctl"))
}
