package differential

import (
	"regexp"
	"slices"
	"testing"

	"rusd/tests/harness"
)

// notForTheGateway are steps that have no route, and those that take long:
// waiting, restarts, and writes by the hundred or by the megabyte.
var notForTheGateway = regexp.MustCompile(`^(RangeStream|Check|List|http|close|sleep|gone|restart|kill)\b|^repeat (\d{3}|.*\*\d{5})`)

// TestScriptsOverTheGateway_P08_P09_E08 runs cases/*.txt in JSON: in plain text
// over HTTP/1.1, and with TLS over HTTP/2.
func TestScriptsOverTheGateway_P08_P09_E08(t *testing.T) {
	files := map[string][]*Case{}
	for _, c := range harness.Must(Load("cases")) {
		if !c.Fresh && !slices.ContainsFunc(c.Steps, func(s Step) bool { return notForTheGateway.MatchString(s.Text) }) {
			files[c.File] = append(files[c.File], c)
		}
	}
	certificates := map[string]*harness.Certificate{"plain": nil, "tls": harness.NewAuthority(t, "authority").Issue(t, "")}
	for security, certificate := range certificates {
		for file, cases := range files {
			if certificate != nil && skipsOverTLS(file) {
				continue
			}
			t.Run(security+"/"+file, func(t *testing.T) {
				t.Parallel()
				pair := harness.Must(harness.StartPairTLS(certificate))
				defer pair.Close()
				for _, side := range pair.Sides() {
					if err := side.UseGateway(); err != nil {
						t.Fatal(err)
					}
				}
				for _, c := range cases {
					if err := runCase(t, pair, c); err != nil {
						reportCase(t, pair, c, err)
						return
					}
				}
			})
		}
	}
}
