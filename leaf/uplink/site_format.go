package uplink

import (
	"errors"

	"petiole/storage"
	"petiole/storage/metadb"
)

// The place in the meta database of the mark that raises a site's store format.
const siteBucket, siteKey = "site", "joined"

// markSiteFormat makes older programs refuse a hub's store while it has a head office. They would run without
// the link, and raise no alarm.
func (u *Uplink) markSiteFormat() {
	if u.site == nil || u.node.Engine == nil {
		return
	}
	meta := u.node.Engine.Meta()
	_, err := meta.Get(siteBucket, siteKey)
	switch joined := u.hasJoined(); {
	case joined && err != nil:
		err = meta.Put(siteBucket, metadb.KV{Key: siteKey, Value: []byte{}, Version: metadb.VersionSite})
	case !joined && !errors.Is(err, storage.ErrNotFound):
		err = meta.Put(siteBucket, metadb.KV{Key: siteKey})
	default:
		return
	}
	if err != nil {
		u.node.Log.Warn("cannot record for older versions whether this hub is a site; check the disk, and restart the hub", "err", err)
	}
}
