package origin

import (
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/history"
)

// Contact is what a feed knows when it has reached the origin of a source. Both feeds decide by it where
// the source continues.
type Contact struct {
	// The source's state.
	Position command.CopyPosition
	Read     history.List // the epochs that it has stored with Position
	Seen     history.Seen

	// The origin's state.
	Identity string
	Epochs   history.List // only the latest if they come through a consumer; empty from nats-server
	Last     uint64

	// Checked is how much of Position has passed the feed's own checks, such as those of timestamps.
	Checked uint64
	// Witness is a sequence, or 0. The origin has a copied message that disproves any fork before it.
	Witness uint64
}

// Resume returns the sequence after which the source continues, and how many of the following ones it may
// have copied already.
func (c *Contact) Resume() (through, doubtful uint64) {
	all := history.Shared(c.Seen, c.Epochs, c.Last)
	latest := history.Shared(c.Read.Through(c.Position.Through), c.Epochs, c.Last)
	bothKnown, sameStream := len(c.Read) > 0 && len(c.Epochs) > 0, c.Identity == c.Position.Origin
	switch {
	case all.Through > max(latest.Through, c.Checked): // a history that the source had left is back
		return all.Through, all.Doubtful
	case c.Witness > all.Through:
		return c.Checked, 0
	case latest.Related: // a timestamp may refute the epochs
		through = min(all.Through, c.Checked)
		return through, all.Through - through + all.Doubtful
	case bothKnown && all.Related: // the source may not have heard of the epochs in between
		return all.Through, c.Checked - all.Through
	case bothKnown && sameStream && c.Epochs[0].Last == 0 && c.Read[0].Last == 0: // the backup was empty
		return 0, 0
	case c.Checked == 0 && !all.Related && !sameStream: // a deleted stream may be back without epochs
		return 0, history.Shared(c.Seen, history.OfIdentity(c.Identity), c.Last).Through
	}
	return c.Checked, 0
}
