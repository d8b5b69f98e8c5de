package periods

import (
	"petiole/hub/fleet/commands"
	"petiole/hub/host"
	"petiole/hub/sinks"
	"petiole/internal/fleet/completeness"
)

// Feature serves `hub reconcile`.
type Feature struct {
	host.Idle
	Reader *Reader
	Sinks  *sinks.Feature
}

// EdgeCommands implements [host.Feature]. A node that accepts no edges can read and count, but takes no sign-off.
func (f Feature) EdgeCommands(l *host.Listener) commands.Table {
	h := f.Reader.host
	s := &Service{Statements: f.Reader.Ask, Sinks: f.Sinks.Periods, Count: f.Sinks.Count, Fleet: h.Fleet, Log: h.Log}
	all := s.Commands()
	switch {
	case l != nil:
		s.Scope, s.History = l.Scope, l.Registry
		return all
	case h.SharesEdges():
		return commands.Table{completeness.ReportCommand: all[completeness.ReportCommand], CountCommand: all[CountCommand]}
	}
	return nil
}
