package cluster

import "slices"

// difference is why rusd answers some rows otherwise than etcd. A row that no
// longer differs fails until it is struck from here.
type difference struct {
	reason string
	rows   []string
}

var differences = []difference{
	{
		reason: "rusd takes the messages of a rusd member only with its signature",
		rows:   []string{"a message on the peer port", "a message for somebody else on the peer port"},
	},
	{
		reason: "rusd gives up after the time that a request may take, etcd when the client does",
		rows: []string{
			"C-02 remove one that is down",
			"C-04 update one that is down",
			"M-06 hand over to a voter that has not started",
		},
	},
	{
		reason: "rusd words the reason otherwise, as it gives up earlier",
		rows:   []string{"P-12 readiness"},
	},
	{
		reason: "rusd keeps a URL once that is given twice",
		rows:   []string{"C-01 add one URL twice"},
	},
	{
		reason: "rusd names the cluster on every page of the peer port, and the encoding of every text",
		rows:   []string{"the cluster's id on the peer port", "downgrades on the peer port"},
	},
}

func known(title string) *difference {
	i := slices.IndexFunc(differences, func(d difference) bool { return slices.Contains(d.rows, title) })
	if i < 0 {
		return nil
	}
	return &differences[i]
}
