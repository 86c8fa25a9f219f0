package main

import "slices"

// exception is a fault under which rusd stops on purpose. docs/reference/deliberate-stops.md has the same list.
type exception struct {
	fault, prevents string
	// covers is nil if no schedule can inject the fault.
	covers func([]scheduledFault) bool
	// onlyDelays means that it excuses no failed request, lease or lock.
	onlyDelays bool
}

// excuse is how much a schedule's exceptions allow.
type excuse int

const (
	excusesNothing excuse = iota
	excusesDelays
	excusesFailures
)

var exceptions = []exception{
	{
		fault:    "The quorum needs a restarted member that its peers cannot dial.",
		prevents: "The caller could be a copy. The copy and the original could join two quorums, and the writes of one would be lost.",
		covers:   quorumNeedsUndialable,
	},
	{
		fault:    "The quorum needs a member whose free space is below its reserve.",
		prevents: "Only writes that add data are refused. They would fill the disk and end the quorum. A recovery without a quorum can lose acknowledged writes.",
		covers:   quorumNeedsReserve,
	},
	{
		fault:    "A member starts while its free space is below its reserve.",
		prevents: "It serves only after it has caught up, and that would use the reserve. If the quorum then needed it, it could not append even deletes. A recovery without a quorum can lose acknowledged writes.",
		covers:   startsBelowReserve,
	},
	{
		fault:      "A member's free space is below its reserve, and the quorum without it is slow.",
		prevents:   "Writes wait for the slow member. Otherwise they would use up the reserve, and a loss of the slow member would end the quorum. A recovery without a quorum can lose acknowledged writes.",
		covers:     reserveLeavesSlowQuorum,
		onlyDelays: true,
	},
	{
		fault:      "A member restarts while a peer is silent.",
		prevents:   "It waits 2 s for that peer, which may have been forced to form a new cluster. The old cluster could acknowledge writes that the new one never gets.",
		covers:     restartsBesideSilence,
		onlyDelays: true,
	},
	{
		fault:    "A member that its peers cannot dial restarts beside etcd.",
		prevents: "Those members would keep counting the original beside an admitted copy.",
	},
	{
		fault:    "A member starts from an emptied or outdated data directory.",
		prevents: "Its vote could elect a leader that lacks acknowledged writes.",
	},
	{
		fault:    "The quorum needs a member whose files are a copy, and another voter is down. So two copies of three wait for the third.",
		prevents: "The copy's vote could elect a leader that lacks writes which only the absent voter still has.",
	},
	{
		fault:    "Two members have committed different entries.",
		prevents: "One history would overwrite the only copy of the other's writes.",
	},
	{
		fault:    "A member of the old cluster reaches a member that was forced to form a new one.",
		prevents: "The old cluster could acknowledge writes that the new one never gets.",
	},
	{
		fault:    "A member starts, and finds at a peer's URL a new cluster that was restored from its own.",
		prevents: "The old cluster could acknowledge writes that the new one never gets.",
	},
	{
		fault:    "Within an hour of its bootstrap, a single member is called by a cluster that knows it with other data.",
		prevents: "It has started without its volume. It would serve empty, and acknowledge writes that the cluster never gets.",
	},
	{
		fault:    "A running member's files are deleted, moved or replaced. This includes a sole voter, and a member beside etcd.",
		prevents: "A restart would lose each further write.",
	},
	{
		fault:    "A running member's files are overwritten in place, or its log has lost its synced end.",
		prevents: "It would serve without acknowledged writes.",
	},
	{
		fault:    "An empty member finds its old cluster, its archive or its data nearby, or cannot read its archive.",
		prevents: "It would serve empty, and acknowledge writes that the cluster never gets.",
	},
	{
		fault:    "Members were restored from different data or with different flags, or an old member still runs with a leader or with the same cluster ID.",
		prevents: "They would hold different keys, or form separate clusters.",
	},
	{
		fault:    "A cluster starts while a cluster that was restored from its archive uploads there.",
		prevents: "Both would acknowledge writes.",
	},
	{
		fault:    "No member serves yet, and the backup archive does not respond.",
		prevents: "The start waits for up to 5 s, because the archive may show such a successor.",
	},
	{
		fault:    "A restore has failed, and the member is started.",
		prevents: "It would serve empty.",
	},
	{
		fault:    "A snapshot is requested from a member that reaches no quorum.",
		prevents: "Its peers may have a quorum, so a restore could lack acknowledged writes.",
	},
	{
		fault:    "A source of a restore shows that it lacks writes.",
		prevents: "The restore would drop them.",
	},
	{
		fault:    "Another program would delete the data directory.",
		prevents: "All data.",
	},
	{
		fault:    "The endpoints of `grpc-proxy` name different clusters in equal numbers.",
		prevents: "Writes would be spread over both.",
	},
	{
		fault:    "The quorum needs a member that cannot verify its peers: all that it knows are gone, or they cannot be dialed and have not published their keys.",
		prevents: "A stranger could pose as its leader.",
	},
	{
		fault:    "A new store has an unusable `--initial-root-password-file`.",
		prevents: "It would serve without a login.",
	},
	{
		fault:    "A member finds a wrong checksum in its storage.",
		prevents: "Damaged values could reach clients, snapshots and backups.",
	},
}

// absences take a member out of the quorum until they heal.
var absences = []string{"stopped", "killed", "frozen", "isolated"}

// shortages leave a member less than its disk reserve.
var shortages = []string{"nearly-full-disk", "full-disk"}

// slowdowns delay a member's acknowledgements.
var slowdowns = []string{"slow-disk", "very-slow-disk", "distant", "narrow", "lossy", "throttled"}

func findFault(faults []scheduledFault, names ...string) int {
	return slices.IndexFunc(faults, func(f scheduledFault) bool { return slices.Contains(names, f.name) })
}

// isShortBeside reports whether one member is below its reserve, and another has one of the named faults.
func isShortBeside(faults []scheduledFault, names []string) bool {
	short := findFault(faults, shortages...)
	return short >= 0 && slices.ContainsFunc(faults, func(f scheduledFault) bool {
		return f.role != faults[short].role && slices.Contains(names, f.name)
	})
}

// Without any free space, etcd accepts writes for a few more seconds, and then exits.
func quorumNeedsReserve(faults []scheduledFault) bool {
	return isShortBeside(faults, slices.Concat(absences, shortages))
}

func reserveLeavesSlowQuorum(faults []scheduledFault) bool { return isShortBeside(faults, slowdowns) }

// etcd cannot start without any free space, so that is no exception.
func startsBelowReserve(faults []scheduledFault) bool {
	short, restart := findFault(faults, "nearly-full-disk"), findFault(faults, "restarted")
	return short >= 0 && restart > short && faults[restart].role == faults[short].role
}

// A stopped or killed peer refuses the connection, so nobody waits for it.
func restartsBesideSilence(faults []scheduledFault) bool {
	silent, restart := findFault(faults, "frozen", "isolated"), findFault(faults, "restarted")
	return silent >= 0 && restart > silent && faults[restart].role != faults[silent].role
}

func quorumNeedsUndialable(faults []scheduledFault) bool {
	blocked, restart, lost := findFault(faults, "undialable"), findFault(faults, "restarted"), findFault(faults, absences...)
	return min(blocked, lost) >= 0 && restart > max(blocked, lost) && faults[restart].role == faults[blocked].role
}

func excuseOf(faults []scheduledFault) (most excuse) {
	for _, e := range exceptions {
		if e.covers == nil || !e.covers(faults) {
			continue
		}
		if !e.onlyDelays {
			return excusesFailures
		}
		most = excusesDelays
	}
	return most
}
