package origin

import (
	"encoding/base64"
	"math"
	"slices"

	"petiole/internal/jetstream/command"
	"petiole/internal/varint"
)

// An origin does not know that it was restored from a disk image, and its clock may be behind. But it
// begins a new epoch at each start. A copy keeps the last epochs at the end of its branch, and sends
// them back when it connects.

// keptEpochs is the number of epochs in [api.HeaderEpochs].
const keptEpochs = 8

// asBranchEntries returns epochs in the form that they have in a branch. Version tells them from
// restores, and StoreRestore makes older versions ignore them.
func asBranchEntries(epochs []command.Epoch) branch {
	list := make(branch, len(epochs))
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

// FormatEpochs returns the value of [api.HeaderEpochs].
func FormatEpochs(epochs []command.Epoch) string {
	return base64.RawStdEncoding.EncodeToString(command.AppendEpochs(nil, asBranchEntries(lastEpochs(epochs))))
}

func lastEpochs(epochs []command.Epoch) []command.Epoch {
	return epochs[max(len(epochs)-keptEpochs, 0):]
}

// parseEpochs undoes FormatEpochs. It returns no epochs for a malformed value.
func parseEpochs(value []byte) branch {
	b, err := base64.RawStdEncoding.AppendDecode(nil, value)
	r := varint.NewReader(b)
	if epochs := command.ReadEpochs(&r); err == nil && !r.Failed() {
		return asBranchEntries(lastEpochs(epochs))
	}
	return nil
}

// SharedEpochs returns the last sequence up to which an origin with the epochs own has the history that
// a copy has read. value is the copy's [api.HeaderEpochs]. The result is math.MaxUint64 if the epochs do
// not tell. incomplete says that a snapshot or damage may have cost the origin its epochs.
func SharedEpochs(value []byte, own []command.Epoch, incomplete bool) uint64 {
	read := parseEpochs(value)
	if shared, found := command.Shared(read, math.MaxUint64, asBranchEntries(own), math.MaxUint64); found {
		return shared
	}
	if len(read) == 0 || incomplete || len(own) == command.MaxEpochs {
		return math.MaxUint64
	}
	return 0
}
