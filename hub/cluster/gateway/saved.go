package gateway

import (
	"bytes"
	"cmp"
	"encoding/json"
	"maps"
	"slices"

	"petiole/internal/base/retry"
	"petiole/internal/jetstream/lifecycle"
	"petiole/storage/metadb"
)

// savedBucket has the last catalog of each configured cluster, under that cluster's name.
const savedBucket = "gateway-catalogs"

// savedCatalogs keeps the names and subjects of other clusters' streams taken when a node restarts during
// their outage. A cluster that is removed from the configuration frees them.
type savedCatalogs struct {
	changed lifecycle.Signal
	stored  map[string][]byte // the bucket's content; only keepCatalogs uses it after the start
}

// loadCatalogs must run before the gateway starts.
func (g *Gateway) loadCatalogs() {
	g.saved = savedCatalogs{lifecycle.NewSignal(), map[string][]byte{}}
	if g.o.Meta == nil {
		return
	}
	err := g.o.Meta.ForEach(savedBucket, "", func(cluster string, doc []byte) error {
		g.saved.stored[cluster] = doc
		var streams []Stream
		err := json.Unmarshal(doc, &streams)
		if r := g.remotes[cluster]; r != nil && err == nil {
			r.catalog = catalogOf(streams)
		}
		return err
	})
	if err != nil {
		g.log.Warn("cannot read the saved lists of other clusters' streams; create no stream until those clusters are connected", "error", err)
	}
}

// LostStreams returns the saved streams of the clusters that are no longer configured. Call it before the
// gateway starts, which forgets them.
func LostStreams(db *metadb.DB, configured []Remote) (lost []RemoteStream) {
	_ = db.ForEach(savedBucket, "", func(cluster string, doc []byte) error { // loadCatalogs logs the error
		if slices.ContainsFunc(configured, func(r Remote) bool { return r.Name == cluster }) {
			return nil
		}
		var streams []Stream
		err := json.Unmarshal(doc, &streams)
		for _, s := range streams {
			lost = append(lost, RemoteStream{Stream: s, Cluster: cluster})
		}
		return err
	})
	return lost
}

// keepCatalogs saves the catalogs after each change, and when the gateway closes.
func (g *Gateway) keepCatalogs() {
	for failing := false; ; {
		closed := g.ctx.Err() != nil
		err := g.saveCatalogs()
		if err != nil && !failing {
			g.log.Warn("cannot save the lists of other clusters' streams; check the disk", "error", err)
		}
		if closed {
			return
		}
		retry.Sleep(g.ctx, g.o.Timing.Beat) // a burst of changes is one write
		failing = err != nil
		if !failing {
			select {
			case <-g.saved.changed:
			case <-g.ctx.Done():
			}
		}
	}
}

func (g *Gateway) saveCatalogs() error {
	docs := map[string][]byte{}
	for cluster, streams := range g.configuredCatalogs() {
		slices.SortFunc(streams, func(a, b Stream) int { return cmp.Or(cmp.Compare(a.Account, b.Account), cmp.Compare(a.Name, b.Name)) })
		docs[cluster], _ = json.Marshal(streams) // cannot fail
	}
	var changes []metadb.KV
	for cluster, doc := range docs {
		if !bytes.Equal(doc, g.saved.stored[cluster]) {
			changes = append(changes, metadb.KV{Key: cluster, Value: doc})
		}
	}
	for cluster := range g.saved.stored {
		if docs[cluster] == nil {
			changes = append(changes, metadb.KV{Key: cluster})
		}
	}
	if len(changes) == 0 {
		return nil
	}
	err := g.o.Meta.Put(savedBucket, changes...)
	if err == nil {
		g.saved.stored = docs
	}
	return err
}

func (g *Gateway) configuredCatalogs() map[string][]Stream {
	g.mu.RLock()
	defer g.mu.RUnlock()
	all := map[string][]Stream{}
	for name, r := range g.remotes {
		if r.configured && len(r.catalog) > 0 {
			all[name] = slices.Collect(maps.Values(r.catalog))
		}
	}
	return all
}
