package fleet

import (
	"fmt"
	"time"
)

var causeTexts = [NumCauses]string{
	Dropped:      "dropped by a limit at the edge",
	Deleted:      "purged or deleted at the edge",
	Damaged:      "damaged on the edge's disk",
	Unexported:   "no longer exported",
	Rejected:     "rejected by the hub's stream",
	HubRestored:  "missing since the hub was restored",
	HubDeleted:   "gone with the hub's stream",
	EdgeRestored: "missing since the edge was restored",
	EdgeReplaced: "left on replaced hardware",
	Other:        "lost for a cause that is not known",
}

// Text describes the cause for display.
func (c Cause) Text() string { return causeTexts[c] }

// Details lists the losses by cause, and the refusals: "5 purged or deleted at the edge".
func (l *Ledger) Details() (list []string) {
	for c, n := range l.Lost {
		if n.Msgs > 0 {
			list = append(list, n.String()+" "+Cause(c).Text())
		} else if n.Unknown {
			list = append(list, "an unknown number "+Cause(c).Text())
		}
	}
	if l.Refused.Msgs > 0 {
		list = append(list, l.Refused.String()+" refused")
	}
	return list
}

// lossAdvice returns the loss advice of the first export that has any.
func (e *Edge) lossAdvice(now time.Time) string {
	for i := range e.Exports {
		if advice := e.Exports[i].lossAdvice(now); advice != "" {
			return advice
		}
	}
	return ""
}

// lossAdvice returns what to do about the export's latest loss or refusal of the last day, or "".
func (x *Export) lossAdvice(now time.Time) string {
	l := x.Counts()
	cause, latest := Other, Count{}
	for c, n := range l.Lost {
		if n.Recent(now) && (latest.Msgs == 0 || n.Last.After(latest.Last)) {
			cause, latest = Cause(c), n
		}
	}
	if latest.Msgs == 0 {
		if l.Refused.Recent(now) {
			return fmt.Sprintf("Make room for %s at the edge, or raise its limits: %s messages have been refused.", x.Label(), Number(l.Refused.Msgs))
		}
		return ""
	}
	n := Number(latest.Msgs)
	switch cause {
	case Dropped:
		return fmt.Sprintf("Raise the limit for %s: %s messages have been dropped.", x.Label(), n)
	case Deleted:
		return fmt.Sprintf("Find out who purged or deleted %s at the edge: %s messages had not reached the hub.", x.Label(), n)
	case Damaged:
		return fmt.Sprintf("Check its disk: damage has taken %s messages of %s.", n, x.Label())
	case Unexported:
		return fmt.Sprintf("Check its exports: %s messages had not reached %s when they were taken out of the export.", n, x.To)
	case Rejected:
		return fmt.Sprintf("Check max_msg_size and discard_new_per_subject of %s at the hub: it has rejected %s messages.", x.To, n)
	case HubRestored:
		return fmt.Sprintf("Set keep on the export to %s, longer than the time between backups: the restored hub lacks %s messages.", x.To, n)
	case HubDeleted:
		return fmt.Sprintf("Find out who deleted %s at the hub, or restored a backup without it: it lacks %s messages.", x.To, n)
	case EdgeReplaced:
		return fmt.Sprintf("Keep the old machine's disk: it has %s messages for %s that never reached the hub.", n, x.To)
	}
	return fmt.Sprintf("Read the edge's log: %s messages for %s were lost.", n, x.To)
}
