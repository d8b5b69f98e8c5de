package bridge

import (
	"context"
	"errors"
	"slices"
	"strings"

	"petiole/internal/base/reshape"
	"petiole/internal/config"
	"petiole/internal/nats/topic"
)

// outlet is one filter of `out`.
type outlet struct {
	text   string
	filter topic.Filter
	to     reshape.Topic
	fields *reshape.Fields // nil: the whole payload leaves
}

func outletsOf(c *config.Bridge) (list []*outlet) {
	for i, f := range parseFilters(c.Out...) {
		shape := c.Shapes[c.Out[i]]
		o := &outlet{text: c.Out[i], filter: f, to: shape.To}
		if shape.Fields != nil {
			o.fields = reshape.NewFields(shape.Fields)
		}
		list = append(list, o)
	}
	return list
}

// shape finds a message's outlet, and sets the topic and the payload with which it leaves. Without an outlet it has neither.
func (b *bridge) shape(f *flight) {
	subj := topic.AppendSubject(nil, f.Topic)
	i := slices.IndexFunc(b.outlets, func(o *outlet) bool { return o.filter.Matches(subj) })
	if i < 0 {
		f.topic = string(f.Topic)
		return
	}
	f.outlet = b.outlets[i]
	f.topic, f.data = f.outlet.to.Apply(string(f.Topic)), f.Payload
	if fields := f.outlet.fields; fields != nil {
		var ok bool
		f.data, ok = fields.Apply(f.Payload)
		f.emptied = !ok
		b.selected.Store(true)
	}
	f.size = len(f.data)
}

// unseenFields returns the paths of `fields` that none of the messages so far has had.
func (b *bridge) unseenFields() (paths []string) {
	for _, o := range b.outlets {
		if o.fields != nil && b.selected.Load() {
			paths = append(paths, o.fields.Unseen()...)
		}
	}
	return paths
}

var errOtherFields = errors.New("it has run with other `fields`, so it sends nothing until every node of the cluster runs, and has the same `out`")

// settleFields keeps a node whose file is outdated from sending more than the bridge has sent so far. The session has a
// record of the `fields`, which changes only if all nodes agree.
func (s *splice) settleFields(ctx context.Context) error {
	var wanted []string
	if terms := s.ShapeTerms(true); terms != nil {
		wanted = []string{recordOf(fieldsRecord, strings.Join(terms, "\n"))}
	}
	had := recordsWith(s.session(), fieldsRecord)
	if cluster := s.host.Cluster; cluster != nil && len(had) > 0 && !slices.Equal(had, wanted) {
		peers, _ := cluster.PeerBridges(ctx)
		if len(peers) < cluster.Nodes()-1 || s.unequalAt(peers) != "" {
			return errOtherFields
		}
	}
	return s.replaceRecords(ctx, had, wanted)
}
