package main

import "slices"

// exception is a fault under which rusd stops on purpose. docs/reference/stops.md has the same list.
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
		fault:    "The quorum needs a member that has restarted, and its peers cannot dial that member.",
		prevents: "The process could be a copy of the member. The copy and the original could then join two different quorums, and the writes of one quorum would be lost.",
		covers:   quorumNeedsUndialable,
	},
	{
		fault:    "The quorum needs a member whose free disk space is below its reserve. Writes that add data are refused.",
		prevents: "Those writes would fill the disk and end the quorum. A recovery without a quorum can lose acknowledged writes.",
		covers:   quorumNeedsReserve,
	},
	{
		fault:    "A member starts while its free disk space is below its reserve, and does not serve.",
		prevents: "Catching up would use the reserve. If the quorum then needed this member, it could not even store deletes, and the quorum would end.",
		covers:   startsBelowReserve,
	},
	{
		fault:      "A member's free disk space is below its reserve, and the quorum without it includes a slow member. Writes wait for the slow member.",
		prevents:   "The writes would otherwise use up the reserve. A loss of the slow member would then end the quorum.",
		covers:     reserveLeavesSlowQuorum,
		onlyDelays: true,
	},
	{
		fault:      "A member restarts while a peer does not respond. The member waits 2 s for that peer.",
		prevents:   "The peer may have been forced to form a new cluster. The old cluster could then acknowledge writes that the new one never gets.",
		covers:     restartsBesideSilence,
		onlyDelays: true,
	},
	{
		fault:    "A member that its peers cannot dial restarts in a cluster with etcd members.",
		prevents: "The process could be a copy. etcd cannot tell a copy from the original, and would count both.",
	},
	{
		fault:    "A member starts with an empty or outdated data directory.",
		prevents: "Its vote could elect a leader that lacks acknowledged writes.",
	},
	{
		fault:    "The quorum needs a member whose files are a copy, and another voter is down. For example, two of three members are copies, and wait for the third.",
		prevents: "The copy's vote could elect a leader that lacks writes which only the absent voter still has.",
	},
	{
		fault:    "Two members have committed different entries at the same position of the log.",
		prevents: "One member would overwrite the only copy of the other's writes.",
	},
	{
		fault:    "A member of the old cluster reaches a member that was forced to form a new one.",
		prevents: "The old cluster could acknowledge writes that the new one never gets.",
	},
	{
		fault:    "A member starts, and finds that a peer was restored into a new cluster.",
		prevents: "The old cluster could acknowledge writes that the new one never gets.",
	},
	{
		fault:    "A single member has bootstrapped within the last hour, and other members connect that know it with other data.",
		prevents: "The member has started without its volume. It would serve an empty store, and acknowledge writes that the real cluster never gets.",
	},
	{
		fault:    "A running member's files are deleted, moved or replaced. The member stops writing, even if it is the only voter or its peers run etcd.",
		prevents: "The next restart would lose every further write.",
	},
	{
		fault:    "A running member's files are overwritten in place, or its log lacks records that had been synced.",
		prevents: "The member would serve without writes that it has acknowledged.",
	},
	{
		fault:    "An empty member finds its old cluster, a backup in its archive, or data in a neighboring directory. Or it cannot read its archive.",
		prevents: "The member would serve an empty store, and acknowledge writes that the real cluster never gets.",
	},
	{
		fault:    "Members were restored from different data or with different flags. Or a member of the old cluster still runs, and has a leader or the same cluster ID.",
		prevents: "The members would hold different keys, or form separate clusters.",
	},
	{
		fault:    "An old cluster starts, and a cluster that was restored from its archive already uploads there.",
		prevents: "Both clusters would acknowledge writes.",
	},
	{
		fault:    "No member serves yet, and the backup archive does not respond. The start waits for up to 5 s.",
		prevents: "The archive may show that a restored cluster has replaced this one.",
	},
	{
		fault:    "A restore has failed, and the member is started.",
		prevents: "The member would serve an empty store.",
	},
	{
		fault:    "A client requests a snapshot from a member that reaches no quorum.",
		prevents: "The other members may have a quorum, so the snapshot could lack acknowledged writes.",
	},
	{
		fault:    "The source of a restore shows that it lacks writes.",
		prevents: "The restore would drop those writes.",
	},
	{
		fault:    "Another program on the host would delete the new data directory.",
		prevents: "All data would be lost.",
	},
	{
		fault:    "The endpoints of `grpc-proxy` belong to different clusters, and no cluster has more of them than every other.",
		prevents: "The proxy would spread writes over both clusters.",
	},
	{
		fault:    "The quorum needs a member that cannot verify its peers. All members that it knows are gone, or they cannot be dialed and have not published their signing keys.",
		prevents: "A stranger could pose as that member's leader.",
	},
	{
		fault:    "A new member cannot use its `--initial-root-password-file`.",
		prevents: "The member would serve without a login.",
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
