package forks

// exceptions lists the cells that repeat messages, and must report that. The hub keeps only an
// export's last position, so a restored edge cannot prove all that it has delivered (docs/reference/backup.md, "Restore").
var exceptions = []string{
	// A later run has delivered the backlog.
	"backlog-image/export",
	"backlog-image/changes",
	"backlog-image/summaries",

	// The backup has open windows, whose summaries were delivered later.
	"backlog-backup/summaries",

	// The store has forgotten that it delivered the messages of a newer snapshot.
	"newer-snapshot-backup/export",
	"newer-snapshot-backup/changes",
	"newer-snapshot-backup/summaries",

	// The image is older than the export.
	"before-reader-image/export",
	"before-reader-image/changes",
	"before-reader-image/summaries",
	"clock-behind-before-reader/export",
	"clock-behind-before-reader/changes",
	"clock-behind-before-reader/summaries",
}
