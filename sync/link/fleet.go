package link

import (
	"time"

	"petiole/internal/fleet"
)

// How the two ends of a link describe an edge for whoever looks after it.

// Fleet describes the edge as it knows itself; where it runs is for others to add.
func (s *EdgeStatus) Fleet(now time.Time) fleet.Edge {
	e := fleet.Edge{
		ID: s.EdgeID, Account: s.HubAccount, Online: s.Connected, Seen: s.Since, RTT: s.RTT,
		Disk: fleet.Disk{Free: -1}, Exports: []fleet.Export{}, Errors: s.errors(),
	}
	if s.Connected {
		e.Seen = now
	} else if s.Refused {
		e.Refused = s.LastError
	}
	for i := range s.Exports {
		e.Exports = append(e.Exports, s.Exports[i].fleet(now, nil))
	}
	return e
}

// fleet describes the export as its edge knows it, with a gauge if there is one.
func (s *ExportStatus) fleet(now time.Time, g *gauge) fleet.Export {
	x := fleet.Export{Stream: s.Stream, Subjects: s.Subjects, To: s.To, WaitingBytes: s.LagBytes, Leaves: s.MsgRate, Retired: s.Retired}
	x.SetLedger(s.Ledger)
	if v := s.view; v != nil {
		x.Key, x.Epoch, x.Provisional = v.Key, v.Epoch, v.Provisional
	}
	if s.LagMsgs > 0 && s.LagAge > 0 {
		x.Oldest = now.Add(-s.LagAge).Round(time.Millisecond)
	}
	if g != nil {
		x.Comes, _ = g.comes.Rate(now)
	}
	// Between attempts that fail nothing is wrong, and nothing arrives.
	if s.Failing || g != nil && g.behind && s.LastErrorTime.After(g.at) {
		x.Error = s.LastError
	}
	return x
}
