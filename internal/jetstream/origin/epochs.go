package origin

import (
	"context"
	"encoding/base64"
	"errors"
	"math"
	"slices"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/command"
	"petiole/internal/jetstream/history"
)

// An origin does not know that it was restored from a disk image, and its clock may be behind. But it
// begins a new epoch at each start. A copy keeps the last epochs at the end of its branch, and sends
// them back when it connects.

// keptEpochs is the number of epochs in [api.HeaderEpochs].
const keptEpochs = 8

// asBranchEntries returns epochs in the form that they have in a branch. Version tells them from
// restores. Each has the bit StoreRestore.
func asBranchEntries(epochs []command.Epoch) history.List {
	list := make(history.List, len(epochs))
	for i, e := range epochs {
		list[i] = command.Epoch{ID: e.ID | StoreRestore, Version: 1, Last: e.Last}
	}
	return list
}

func isEpoch(e command.Epoch) bool { return e.Version != 0 }

// epochs returns the part of b that holds epochs.
func (b branch) epochs() []command.Epoch {
	if i := slices.IndexFunc(b, isEpoch); i > 0 && b[0] == branchRoot {
		return b[i:]
	}
	return nil
}

// Restores returns the origin's restores among the entries that a copy keeps for it, oldest first.
func Restores(kept []command.Epoch) []command.Epoch {
	if len(kept) == 0 || kept[0] != branchRoot {
		return nil
	}
	return kept[1 : len(kept)-len(branch(kept).epochs())]
}

// FormatEpochs returns the value of [api.HeaderEpochs].
func FormatEpochs(epochs []command.Epoch) string {
	return base64.RawStdEncoding.EncodeToString(command.AppendEpochs(nil, asBranchEntries(lastEpochs(epochs))))
}

func lastEpochs(epochs []command.Epoch) []command.Epoch {
	return epochs[max(len(epochs)-keptEpochs, 0):]
}

// parseEpochs undoes FormatEpochs. It returns no epochs for a malformed value.
func parseEpochs(value []byte) history.List {
	b, err := base64.RawStdEncoding.AppendDecode(nil, value)
	if err != nil {
		return nil
	}
	return asBranchEntries(lastEpochs(history.DecodeList(b)))
}

// SharedEpochs returns the last sequence up to which an origin with the epochs own has the history that
// a copy has read. value is the copy's [api.HeaderEpochs]. The result is math.MaxUint64 if the epochs do
// not tell. incomplete says that a snapshot or damage may have cost the origin its epochs.
func SharedEpochs(value []byte, own []command.Epoch, incomplete bool) uint64 {
	read := parseEpochs(value)
	if shared := history.Shared(read.Through(math.MaxUint64), asBranchEntries(own), math.MaxUint64); shared.Related {
		return shared.Through
	}
	if len(read) == 0 || incomplete || len(own) == command.MaxEpochs {
		return math.MaxUint64
	}
	return 0
}

// checkEpochs returns [DivergedError] unless the copy continues at pos. rtt is as for checkHistory, which
// decides alone for a mirror.
func (c *client) checkEpochs(ctx context.Context, info *consumerInfo, pos *command.CopyPosition, rtt time.Duration) error {
	err := c.checkHistory(ctx, info, pos, rtt)
	diverged, forked := errors.AsType[*DivergedError](err)
	if err != nil && !forked || c.req.Mirror {
		return err
	}
	contact := Contact{
		Position: *pos, Read: c.branch.epochs(), Seen: c.req.Seen(), Checked: pos.Through, Witness: info.sameTimeFrom,
		Identity: info.identity, Epochs: info.branch.epochs(), Last: info.extent.Next - 1, // no limit if the origin names none
	}
	if forked {
		contact.Checked = diverged.Resume.Through
	} else if pos.Through > 0 && pos.Through+1 == c.req.Source.OptStartSeq { // the start may lie beyond the origin's end
		contact.Witness = math.MaxUint64
	}
	through, doubtful := contact.Resume()
	reach := through + doubtful
	// A durable consumer can outlast an epoch without a request, so its copy does not know the epoch of each
	// message. An acknowledgement would destroy what it skips by mistake.
	if info.Config.AckPolicy != api.AckNone {
		through = contact.Checked
	}
	switch {
	case forked:
		doubtful = max(diverged.Doubtful, reach-min(reach, through))
	case through != pos.Through:
	case pos.Origin == "" && info.identity != "" && reach > max(through, info.Delivered.Stream): // a deleted origin is back
		doubtful = reach - max(through, info.Delivered.Stream)
	default:
		return nil
	}
	return &DivergedError{Resume: command.CopyPosition{Origin: info.identity, Through: through}, Epochs: info.branch, Doubtful: doubtful}
}
