package tracker

import (
	"reflect"
	"slices"
	"time"

	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
)

// These values say how urgently an edge's record must be written to the key-value bucket.
const (
	never = iota
	sometime
	soon
)

const (
	// minWriteInterval is the least time between two writes of the record of an edge whose state
	// keeps changing. It does not apply when the hub stops.
	minWriteInterval = 10 * time.Second
	// If only an edge's numbers have changed, its record is rewritten rarely: at most once per
	// countEvery for its ledgers, and at most once per closeHoursEvery for its history, free disk space or
	// clock. A backlog is what a replacement or a restore loses, so a change by an eighth does not wait.
	countEvery      = 5 * time.Minute
	closeHoursEvery = 30 * time.Minute
)

// due returns the urgency of writing the edge's current state to the bucket.
func (e *entry) due(now time.Time, is *fleet.Edge, pause time.Duration) int {
	had, since := &e.stored, now.Sub(e.wrote)
	imports := importsDue(had, is, since, pause == 0)
	drifted := differs(had.Disk.Free, is.Disk.Free, 10) || (is.Clock-had.Clock).Abs() > time.Minute
	switch {
	case e.wrote.IsZero():
		return soon
	case !is.Online && !slices.EqualFunc(is.Exports, had.Exports, sameCounts): // these may be the edge's last counts for good
		return soon
	case is.State == fleet.Awaited:
		return never // the hub has just restarted, or has lost the node that the edge was connected to; write nothing until the edge reconnects or counts as silent
	case vitalsOf(is) != vitalsOf(had), !alikeDetails(had, is), imports == soon:
		if since < pause {
			return never
		}
		return soon
	case !is.Online && !is.Seen.Equal(had.Seen) && since >= pause:
		return sometime
	case !is.Online:
		return imports
	case since >= pause && differs(waiting(had), waiting(is), 8),
		(since >= countEvery || pause == 0) && !slices.EqualFunc(is.Exports, had.Exports, sameCounts),
		(since >= countEvery || pause == 0) && is.Below != nil && !reflect.DeepEqual(is.Below, had.Below),
		since >= closeHoursEvery && (e.stale || drifted):
		return sometime
	}
	return imports
}

// vitals has the plain values of an edge whose change must be saved soon.
type vitals struct {
	name, label, node, version, transport  string
	online, absent, stopped                bool
	state                                  fleet.State
	revoked                                time.Time
	refused, pause, lastError              string
	site, clustered, knowsRules, sharesLog bool
	planVersion                            plan.Version
	diskFull                               bool
	diskLimit                              string
	budgetPercent                          int
	domain, domainRefused                  string
}

func vitalsOf(e *fleet.Edge) vitals {
	return vitals{
		name: e.Name, label: e.Label, node: e.Node, version: e.Version, transport: e.Transport,
		online: e.Online, absent: e.Absent, stopped: e.Stopped, state: e.State, revoked: e.Revoked.Round(0).UTC(),
		refused: e.Refused, pause: e.PauseText(), lastError: lastError(e),
		site: e.Site, clustered: e.Clustered, knowsRules: e.KnowsRules, sharesLog: e.SharesLog, planVersion: e.PlanVersion,
		diskFull: e.Disk.Full, diskLimit: e.Disk.Limit, budgetPercent: e.Budget.Percent(),
		domain: e.Domain, domainRefused: e.DomainRefused,
	}
}

// alikeDetails compares what must be saved soon and is no plain value.
func alikeDetails(had, is *fleet.Edge) bool {
	sameLink := is.Online || is.Connected.Equal(had.Connected)
	return sameLink &&
		sameKinds(is, had) &&
		is.LostBelow.Msgs == had.LostBelow.Msgs && is.LostBelow.Heard.Equal(had.LostBelow.Heard) &&
		is.Refilled.Equal(had.Refilled) &&
		reflect.DeepEqual(is.FormerSources, had.FormerSources) &&
		reflect.DeepEqual(is.FormerClients, had.FormerClients) &&
		reflect.DeepEqual(is.Plan, had.Plan) &&
		reflect.DeepEqual(is.Logins, had.Logins) &&
		reflect.DeepEqual(is.Upgrade.WithoutDetail(), had.Upgrade.WithoutDetail()) &&
		had.Crashes.Later(is.Crashes) == had.Crashes &&
		had.MQTTLoss.Alike(is.MQTTLoss) &&
		slices.Equal(is.Wildcards, had.Wildcards) &&
		slices.EqualFunc(is.Exports, had.Exports, alike) &&
		slices.EqualFunc(is.Live, had.Live, alikeLive) &&
		slices.EqualFunc(is.Handovers, had.Handovers, alikeHandovers)
}

// alike reports whether two descriptions of an export are equal except for their counts. The counts
// of lost and refused messages must be equal too.
func alike(a, b fleet.Export) bool {
	sameExport := a.Stream == b.Stream && a.To == b.To && a.Reduce == b.Reduce && a.Set().Equal(b.Set())
	sameState := a.Error == b.Error && a.Epoch == b.Epoch && a.Accepted == b.Accepted && a.Census == b.Census
	x, y := a.Counts(), b.Counts()
	sameLosses := a.Lost == b.Lost && x.Refused.Msgs == y.Refused.Msgs && x.Reused.Msgs == y.Reused.Msgs
	sameExcess := x.PossibleDuplicates.Msgs == y.PossibleDuplicates.Msgs && x.Stale.Msgs == y.Stale.Msgs && x.Renumbered.Msgs == y.Renumbered.Msgs
	sameReadings := x.Readings.Unmatched == y.Readings.Unmatched &&
		x.Readings.Unreadable.Msgs == y.Readings.Unreadable.Msgs &&
		x.Readings.Doubtful.Msgs == y.Readings.Doubtful.Msgs
	return sameExport && sameState && sameLosses && sameExcess && sameReadings && a.ResidualCopies.Equal(b.ResidualCopies)
}

// sameCounts reports whether two descriptions of an export have the same numbers of stored, waiting,
// lost and held messages.
func sameCounts(a, b fleet.Export) bool {
	sameProgress := a.Counts().Stored == b.Counts().Stored && a.Counts().Repeated == b.Counts().Repeated
	return sameProgress && a.Waiting == b.Waiting && a.Lost == b.Lost && a.Held == b.Held
}

// alikeLive reports whether two entries of live (forwarded, not stored) subjects differ only in
// their message counts.
func alikeLive(a, b fleet.Live) bool { return a.Is(&b) && a.Problem() == b.Problem() }

// differs reports whether b differs from a by more than a/n.
func differs(a, b, n int64) bool { return max(a-b, b-a) > max(a, 0)/n }

func lastError(e *fleet.Edge) string {
	if len(e.Errors) > 0 {
		return e.Errors[0].Text
	}
	return ""
}
