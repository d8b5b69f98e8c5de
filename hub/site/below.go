package site

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"petiole/hub/fleet/registry"
	"petiole/hub/host"
	"petiole/hub/periods"
	"petiole/internal/base/subject"
	"petiole/internal/config"
	"petiole/internal/fleet"
	"petiole/internal/fleet/completeness"
	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream/api"
	"petiole/internal/nats/access/accounts"
	"petiole/sync/report"
)

// belowOf returns what a site's link needs to know about the site's edges.
func belowOf(h *host.Host, reader *periods.Reader) *report.Below {
	statements := &siteStatements{siteEdges: siteEdges{h}, reader: reader}
	return &report.Below{Edges: siteEdges{h}.sums, Statements: statements.supplies}
}

// siteEdges reads the state of a site's edges. Their listener may restart, or run on another node.
type siteEdges struct{ host *host.Host }

func (s siteEdges) sums() *fleet.Below {
	r, ok := s.host.Fleet()
	if !ok && s.host.Config().Edges != nil {
		return nil
	}
	return r.Below()
}

// judgePlans looks for mistyped targets beside the streams that the site begins to export.
func (s siteEdges) judgePlans(added []config.Export) {
	if l := s.host.Listener(); l != nil {
		l.Impact.NoteSiteExports(added)
	}
}

// siteStatements reads a site's completeness logs, and keeps their pasts.
type siteStatements struct {
	siteEdges
	reader *periods.Reader

	mu    sync.Mutex // an old link may still be reading
	pasts completeness.Pasts
}

func (s *siteStatements) read(ctx context.Context, fresh time.Time) ([]completeness.Statement, []completeness.Omission, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, periods.ReadTimeout)
	defer cancel()
	statements, omissions, err := s.reader.ReadOwn(ctx, completeness.Query{Fresh: fresh, Split: true, Pasts: s.pasts.IDs()})
	if err == nil {
		s.pasts = s.pasts.Complete(statements)
	}
	return statements, omissions, err
}

func (s *siteStatements) supplies(ctx context.Context, fresh time.Time, exported [][]completeness.ExportedStream) ([]completeness.Supply, error) {
	statements, omissions, err := s.read(ctx, fresh)
	if err != nil {
		return nil, err
	}
	byStream := map[accounts.StreamID][]completeness.Statement{}
	var streams []accounts.StreamID // in order, so that equal completeness logs give equal supplies
	for _, st := range statements {
		at := accounts.StreamID{Account: st.Account, Name: st.Stream}
		if byStream[at] == nil {
			streams = append(streams, at)
		}
		byStream[at] = append(byStream[at], st)
	}
	supplies, all := make([]completeness.Supply, len(exported)), slices.Concat(exported...)
	for _, f := range streams {
		unexported := !contains(all, f)
		for i, sources := range exported {
			direct := contains(sources, f)
			indirect := slices.ContainsFunc(sources, func(x completeness.ExportedStream) bool { return s.copies(x, f) || unexported && s.passesBy(x, f) })
			trimmed := slices.ContainsFunc(sources, func(x completeness.ExportedStream) bool { return x.StreamID() == f && x.Trimmed })
			if supply := &supplies[i]; direct || indirect {
				supply.Statements = append(supply.Statements, byStream[f]...)
				supply.Indirect, supply.Trimmed = supply.Indirect || indirect, supply.Trimmed || trimmed
			}
		}
	}
	for i, sources := range exported {
		supplies[i].Doubt = doubtOf(sources, omissions)
	}
	return supplies, nil
}

// doubtOf returns [completeness.Supply.Doubt] for the first omission that concerns one of the sources.
func doubtOf(sources []completeness.ExportedStream, omissions []completeness.Omission) string {
	for _, o := range omissions {
		if o.Cause == completeness.UnknownEdge {
			return "it refuses an edge that it does not know, as after a restore"
		}
		if contains(sources, accounts.StreamID{Account: o.Account, Name: o.Stream}) {
			return "an export of its edge " + o.Edge + " seems mistyped"
		}
	}
	return ""
}

// contains reports whether one of the sources is that stream.
func contains(sources []completeness.ExportedStream, stream accounts.StreamID) bool {
	return slices.ContainsFunc(sources, func(x completeness.ExportedStream) bool { return x.StreamID() == stream })
}

// copies reports whether x may get the messages of f through mirrors, sources or f's republish.
func (s siteEdges) copies(x completeness.ExportedStream, f accounts.StreamID) bool {
	streams := s.host.Streams()
	var republished []string
	if c := streams.Config(f.Account, f.Name); c != nil && c.RePublish != nil && x.Account == f.Account {
		to := c.RePublish.Destination
		if i := strings.IndexAny(to, "{$"); i >= 0 { // a function can give any tokens
			to = to[:strings.LastIndexByte(to[:i], '.')+1] + ">"
		}
		republished = []string{cmp.Or(to, ">")}
	}
	reads := func(src *api.StreamSource) bool {
		return src != nil && src.Name == f.Name && (src.External == nil) == (x.Account == f.Account)
	}
	return x.StreamID() != f && slices.ContainsFunc(streams.Feeders(x.Account, x.Stream), func(name string) bool {
		c := streams.Config(x.Account, name)
		return c != nil && (reads(c.Mirror) || slices.ContainsFunc(c.Sources, reads) || subject.AnyOverlap(c.Subjects, republished))
	})
}

// passesBy reports whether an export selects subjects that edges send to f. It does not get those messages, although
// its owner probably expects that.
func (s siteEdges) passesBy(x completeness.ExportedStream, f accounts.StreamID) bool {
	reg := s.host.Registry()
	return len(x.Subjects) > 0 && x.Account == f.Account && reg != nil && slices.ContainsFunc(reg.List(), func(d registry.Device) bool {
		return cmp.Or(d.Account, accounts.Global) == f.Account && subject.AnyOverlap(x.Subjects, storedSubjects(&d, f.Name))
	})
}

// storedSubjects returns the subjects that an edge's messages have in a stream, as far as its plan shows them.
func storedSubjects(d *registry.Device, stream string) (list []string) {
	for _, x := range plan.WithUnreduced(d.Exports) {
		switch prefix := config.ExpandPrefix(x.Prefix, d.Name); {
		case x.To != stream:
		case prefix == "":
			list = append(list, x.Subjects...)
		case len(x.Subjects) == 0:
			list = append(list, prefix+".>")
		default:
			for _, s := range x.Subjects {
				list = append(list, prefix+"."+s)
			}
		}
	}
	return list
}
