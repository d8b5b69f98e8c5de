package planning

import (
	"fmt"
	"slices"

	"petiole/hub/fleet/registry"
	"petiole/internal/fleet/plan"
	"petiole/internal/nats/access/accounts"
)

// bucketNotes returns a function that warns of new imports that name a bucket in place of its stream.
func (p *Planner) bucketNotes() func(next, before *registry.Rights) []string {
	known := map[accounts.StreamID]string{}
	return func(next, before *registry.Rights) (notes []string) {
		for _, im := range next.Imports {
			if slices.ContainsFunc(before.Imports, func(former plan.Import) bool { return former.Stream == im.Stream }) {
				continue
			}
			s := accounts.StreamOf(next.Account, im.Stream)
			if _, asked := known[s]; !asked {
				known[s] = p.bucketNote(s)
			}
			if known[s] != "" {
				notes = append(notes, known[s])
			}
		}
		return notes
	}
}

func (p *Planner) bucketNote(s accounts.StreamID) string {
	exists := func(prefix string) bool {
		_, known := p.Streams.Outline(s.Account, prefix+s.Name)
		return known
	}
	switch {
	case exists(""):
	case exists(plan.BucketPrefix):
		return fmt.Sprintf("%s is a bucket, so this import gets nothing: remove it, and write --import KV_%[1]s, or `bucket: %[1]s` in a fleet file", s.Name)
	case exists("OBJ_"):
		return fmt.Sprintf("%s is an object store, so this import gets nothing: remove it, and import the stream OBJ_%[1]s", s.Name)
	}
	return ""
}
