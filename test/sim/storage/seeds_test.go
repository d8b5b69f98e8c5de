package storage

import (
	"flag"
	"strings"
	"testing"
	"time"

	"petiole/internal/testkit/effort"
)

var (
	flagSeeds = flag.Uint64("seeds", 0, "how many seeds each test simulates (default: a few)")
	flagSeed  = flag.Int64("seed", -1, "the only seed to simulate, with a trace of what happens")
	flagFirst = flag.Uint64("first", 0, "the first seed")
	flagTries = flag.Int("tries", 1, "how often to simulate each seed")
)

// enoughSeeds is the minimum number of seeds for which the average statistics per seed are reliable
// enough to check.
const enoughSeeds = 25

// runSeeds simulates the seeds that the flags select, and stops at the first failure. The parameter
// few is the number of seeds to run if no flag is set. runSeeds returns the number of seeds that
// ran and their statistics.
func runSeeds(t *testing.T, few uint64, simulate func(seed uint64) (counts, []string, error)) (int, counts) {
	t.Helper()
	first, n := *flagFirst, few
	switch {
	case *flagSeed >= 0:
		first, n = uint64(*flagSeed), 1
	case *flagSeeds > 0:
		n = *flagSeeds
	case testing.Short():
		n = few / 10
	case !effort.Full():
		n = (few + 3) / 4
	}
	var total counts
	start := time.Now()
	for seed := first; seed < first+n; seed++ {
		for range *flagTries {
			c, trace, err := simulate(seed)
			total.add(&c)
			if *flagSeed < 0 {
				trace = trace[max(0, len(trace)-150):]
			}
			if err != nil { // print the seed first, because long test output may be cut off at the end
				t.Fatalf("seed %d (after %d seeds in %v): %v\n%s", seed, seed-first, time.Since(start).Round(time.Millisecond), err, strings.Join(trace, "\n"))
			}
			if *flagSeed >= 0 && *flagTries == 1 {
				t.Log(strings.Join(trace, "\n"))
			}
		}
	}
	t.Logf("%d seeds in %v: %+v", n, time.Since(start).Round(time.Millisecond), total)
	// Make sure that the simulation did enough work to find anything.
	if n := int(n); n >= enoughSeeds && (total.Acked < 50*n || total.Cuts < n/2 || total.Lost < n/4 || total.Read < 15*n || total.InSweep < n/10) {
		t.Error("the simulation does too little")
	}
	return int(n), total
}
