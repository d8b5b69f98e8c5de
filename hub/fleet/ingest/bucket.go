package ingest

import (
	"math"

	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/internal/nats/access/accounts"
)

// adoptBuckets converts exported key-value buckets that are stored as ordinary streams,
// so that clients can read them as buckets. The converted buckets keep all revisions. One kind is
// left unchanged: a bucket that was exported under another name has its keys under the old name,
// where clients would not find them. It stays so until it is deleted and recreated from the edge.
func (ts *Targets) adoptBuckets() {
	for _, st := range ts.o.Engine.Streams() {
		cfg := st.Config()
		if st.Account() != accounts.Global || !st.Leading() { // skip this stream: such buckets predate accounts and replicas
			continue
		}
		if cfg.Metadata[jetstream.MetaIngest] != "true" || len(cfg.Subjects) > 0 || cfg.Bucket() != "" {
			continue
		}
		become := func(c *api.StreamConfig) {
			c.MaxMsgsPer = math.MaxInt32
			c.BucketFrom(c.Name)
		}
		will := cfg
		become(&will)
		home := will.Bucket()
		if home == "" {
			continue
		}
		if !st.Within(home + ">") {
			ts.log.Warn("a bucket was exported under another name and cannot be read as one; delete it at the hub, and it is recreated from the edge",
				"stream", st.Name())
			continue
		}
		if err := st.Reconfigure(become); err != nil {
			ts.log.Warn("a bucket cannot be read as one", "stream", st.Name(), "err", err)
		}
	}
}
