package change

import (
	"fmt"
	"slices"
	"strings"

	"petiole/hub/fleet/registry"
	"petiole/internal/fleet/plan"
	"petiole/internal/nats/access/accounts"
)

// AddNewBuckets adds the buckets that the updates begin to import.
func AddNewBuckets(streams map[accounts.StreamID]Use, updates []registry.Updated) {
	for i := range updates {
		for _, s := range newBuckets(&updates[i]) {
			streams[s] = Use{}
		}
	}
}

func newBuckets(u *registry.Updated) (buckets []accounts.StreamID) {
	for _, im := range u.Imports {
		had := slices.ContainsFunc(u.Before.Imports, func(b plan.Import) bool { return b.Stream == im.Stream })
		if !had && strings.HasPrefix(im.Stream, plan.BucketPrefix) {
			buckets = append(buckets, accounts.StreamOf(u.Account, im.Stream))
		}
	}
	return buckets
}

// bucketNotes warns of newly imported buckets without messages. Other streams are often empty.
func (j *judge) bucketNotes(u *registry.Updated) (notes []string) {
	for _, s := range newBuckets(u) {
		if use, measured := j.Streams[s]; measured && !use.Unknown && use.Msgs == 0 {
			notes = append(notes, fmt.Sprintf("the hub's bucket %s is missing or empty: check its name, or fill it", strings.TrimPrefix(s.Name, plan.BucketPrefix)))
		}
	}
	return notes
}
