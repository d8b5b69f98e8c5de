package deliver

import (
	"slices"
	"strings"
	"time"

	"petiole/hub/fleet/registry"
	"petiole/hub/host"
	"petiole/internal/base/subject"
	"petiole/internal/config"
	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream/command"
	"petiole/internal/nats/wire"
	"petiole/node/deliver"
	"petiole/storage"
)

// A wildcard for the edges' prefix stands for one token. So *.pos.> misses the edges below a site, and others with a
// longer prefix, while the rest still match. This file finds that in `deliver`, and in the bridges' `out`.

// widening is a pattern that a selection needs for the messages of one export.
type widening struct {
	pattern
	site string // the edge that must be a site for this to apply; may be empty
	// nameAt is the number of the token that must be the name of the site's edge, counted from 1. Zero means none.
	nameAt int
}

// maxPrefixBelow is the most tokens that the check expects in the prefix of a site's edge.
const maxPrefixBelow = 4

// fits reports whether a message has the name of its edge where the widening expects it.
func (w *widening) fits(m *storage.Message) bool {
	if w.nameAt == 0 {
		return true
	}
	edge, _ := wire.HeaderValue(m.Header, command.HeaderEdge)
	name := strings.TrimPrefix(string(edge), w.site+" / ")
	tokens := strings.Split(m.Subject, ".")
	return w.nameAt <= len(tokens) && tokens[w.nameAt-1] == plan.Token(name)
}

// prefixCheck finds the messages that a selection misses only for the length of their prefix. Only its deliverer calls it.
type prefixCheck struct {
	config.Delivery
	host       *host.Host
	selections []*selection

	stale     <-chan struct{}       // is closed when the plans change
	widenings map[string][]widening // by the export's prefix; nil until the plans are read

	asked time.Time
	sites map[string]bool // by the edge's name
}

func newPrefixCheck(h *host.Host, c config.Delivery) *prefixCheck {
	return &prefixCheck{Delivery: c, host: h, selections: selectionsOf(h, c)}
}

// findings is a [deliver.Finder].
func (c *prefixCheck) findings(msgs []storage.Message, mapped func(string) string) (list []deliver.Finding) {
	c.followPlans()
	if len(c.widenings) == 0 {
		return nil
	}
	for i := range msgs {
		subj := msgs[i].Subject
		for end := range len(subj) {
			if subj[end] == '.' {
				list = c.appendFindings(list, subj[:end], &msgs[i], mapped)
			}
		}
	}
	return list
}

// appendFindings adds those that a message shows, unless list has them.
func (c *prefixCheck) appendFindings(list []deliver.Finding, prefix string, m *storage.Message, mapped func(string) string) []deliver.Finding {
	subj := m.Subject
	delivered := subject.MatchesAny(c.Subjects, subj)
	var (
		of       *selection // the widenings of one selection follow each other
		seen     string
		selected bool
	)
	for _, w := range c.widenings[prefix] {
		if w.of != of {
			of, seen = w.of, w.of.sees(subj, mapped)
			selected = subject.MatchesAny(of.subjects, seen)
		}
		if selected || !subject.MatchesAny(w.subjects, seen) || !w.fits(m) {
			continue
		}
		if w.of.bridge != "" && !delivered && !c.meantForDelivery(prefix, m) {
			continue
		}
		cause := deliver.Cause{Prefix: prefix, Bridge: w.of.bridge, Pattern: w.written}
		listed := slices.ContainsFunc(list, func(o deliver.Finding) bool { return o.Cause == cause })
		if !listed && (w.site == "" || c.isSite(w.site)) {
			list = append(list, deliver.Finding{Cause: cause, Example: seen})
		}
	}
	return list
}

// meantForDelivery reports whether a fixed `deliver` would select a subject. The operator then learns of both
// patterns at once.
func (c *prefixCheck) meantForDelivery(prefix string, m *storage.Message) bool {
	return slices.ContainsFunc(c.widenings[prefix], func(w widening) bool {
		return w.of.bridge == "" && subject.MatchesAny(w.subjects, m.Subject) && w.fits(m)
	})
}

func (c *prefixCheck) isSite(edge string) bool {
	if !c.sites[edge] && time.Since(c.asked) > time.Second {
		report, _ := c.host.Fleet()
		c.asked, c.sites = time.Now(), map[string]bool{}
		for i := range report.Edges {
			if e := &report.Edges[i]; e.Site {
				c.sites[e.Name] = true
			}
		}
	}
	return c.sites[edge]
}

func (c *prefixCheck) followPlans() {
	select {
	case <-c.stale:
		c.widenings = nil
	default:
	}
	if registry := c.host.Registry(); registry != nil && c.widenings == nil {
		c.stale = registry.Changed()
		c.readPlans(registry.Targets())
	}
}

// prefixedExport is an export to the delivered stream.
type prefixedExport struct {
	prefix string
	site   string // its edge, if it exports a stream by name, as a site does
}

func (c *prefixCheck) readPlans(targets []registry.Target) {
	var exports []prefixedExport
	for i := range targets {
		t := &targets[i]
		for _, x := range plan.WithUnreduced(t.Exports) {
			if t.Account != c.Account || x.To != c.Stream || x.Prefix == "" {
				continue
			}
			export := prefixedExport{prefix: x.Prefix}
			if x.Stream != "" {
				export.site = t.Name
			}
			exports = append(exports, export)
		}
	}
	c.widenings = map[string][]widening{}
	for _, s := range c.selections {
		for _, written := range s.written {
			c.addWidenings(s, written, exports)
		}
	}
}

// addWidenings adds what one pattern of a selection needs for each export.
func (c *prefixCheck) addWidenings(s *selection, written string, exports []prefixedExport) {
	separator, wildcard, _ := s.syntax()
	tokens := strings.Split(written, separator)
	first := slices.Index(tokens, wildcard)
	if first < 0 {
		return
	}
	end := first // of the tokens that stand for a prefix
	for end < len(tokens) && tokens[end] == wildcard {
		end++
	}
	head := s.pattern(strings.Join(tokens[:end], separator)).subjects
	fitsHead := func(x prefixedExport) bool { return subject.MatchesAny(head, x.prefix) }
	if first > 0 && !slices.ContainsFunc(exports, fitsHead) { // it names an edge, unlike shops.*.pos.>
		return
	}
	for _, x := range exports {
		add := func(at, wildcards int, site string, nameAt int) {
			if wildcards > 0 {
				wider := strings.Join(slices.Concat(tokens[:at], slices.Repeat([]string{wildcard}, wildcards), tokens[at:]), separator)
				c.widenings[x.prefix] = append(c.widenings[x.prefix], widening{s.pattern(wider), site, nameAt})
			}
		}
		length := subject.NumTokens(x.prefix)
		add(first, length-end, "", 0)
		if x.site != "" {
			// The site's edges add their names. Only that name tells a longer prefix from another subject.
			add(first, length+1-end, x.site, 0)
			for below := 2; below <= maxPrefixBelow; below++ {
				add(first, length+below-end, x.site, length+below)
			}
		}
		if x.site != "" && first > 0 {
			add(0, length, x.site, 0) // they have the same prefix as this hub's edges
		}
	}
}
