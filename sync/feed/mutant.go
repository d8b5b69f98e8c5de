package feed

// mutant names a fault that the build tag mutant_feed can plant, to show that the tests find it.
type mutant string

const (
	earlyFirst mutant = "earlyfirst" // a batch that is not current removes below the first sequence
	earlyList  mutant = "earlylist"  // such a batch removes the unlisted messages
	noCount    mutant = "nocount"    // the counts are not compared
	noEpoch    mutant = "noepoch"    // a restored stream continues its last epoch
	byLast     mutant = "bylast"     // sequences are compared instead of versions
	oldFilter  mutant = "oldfilter"  // an import keeps its position when its filter changes
)
