package node

import "petiole/storage/metadb"

// The mark of a store that has run with a file in which no block or list replaces another.
const repeatsBucket, noRepeatsKey = "configuration", "no-repeats"

// refuseRepeats refuses a start with a file in which a second block or list ends settings of the first. A store
// that may have run so under 0.9 starts, and fails the check, so that an upgrade stops no shop.
func (n *Node) refuseRepeats() error {
	repeats := n.Config().CheckRepeats()
	if repeats == nil {
		n.markNoRepeats()
		return nil
	}
	if _, err := n.Engine.Meta().Get(repeatsBucket, noRepeatsKey); err != nil {
		return nil
	}
	return repeats
}

func (n *Node) markNoRepeats() {
	meta := n.Engine.Meta()
	if _, err := meta.Get(repeatsBucket, noRepeatsKey); err != nil {
		_ = meta.Put(repeatsBucket, metadb.KV{Key: noRepeatsKey, Value: []byte{}}) // a full disk has its own alarm, and the next start tries again
	}
}
