package reduce

import (
	"cmp"
	"hash/maphash"
	"slices"
)

// orderByTime lets the tags of each name swap places, so that their times rise. Some gateways list the newest
// value first. Undated tags stay where they are.
func orderByTime(tags []tag) {
	if timesRise(tags) || !repeatsName(tags) {
		return
	}
	dated := slices.DeleteFunc(slices.Clone(tags), func(t tag) bool { return t.time == undated })
	slices.SortStableFunc(dated, func(a, b tag) int { return cmp.Compare(a.time, b.time) })
	byName := map[string][]tag{}
	for _, t := range dated {
		byName[string(t.name)] = append(byName[string(t.name)], t)
	}
	for i, t := range tags {
		if rest := byName[string(t.name)]; t.time != undated {
			tags[i], byName[string(t.name)] = rest[0], rest[1:]
		}
	}
}

func timesRise(tags []tag) bool {
	for i := 1; i < len(tags); i++ {
		if tags[i].time < tags[i-1].time {
			return false
		}
	}
	return true
}

// repeatsName may err towards true.
func repeatsName(tags []tag) bool {
	hashes := make([]uint64, 0, 128)
	for i := range tags {
		hashes = append(hashes, maphash.Bytes(hashSeed, tags[i].name))
	}
	slices.Sort(hashes)
	return len(slices.Compact(hashes)) < len(tags)
}
