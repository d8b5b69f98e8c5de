package forks

// exceptions lists the cells in which a reader does not get each message once. The hub keeps only an
// export's last position, so a restored edge cannot prove all that it has delivered (docs/backup.md, "Restore").
var exceptions = map[string]outcome{
	// A later run has delivered the backlog.
	"backlog-image/export":    reported,
	"backlog-image/changes":   reported,
	"backlog-image/summaries": unnoticed,

	// The backup has open windows, whose summaries were delivered later.
	"backlog-backup/summaries": unnoticed,

	// The image is older than the export.
	"before-reader-image/export":           reported,
	"before-reader-image/changes":          unnoticed,
	"before-reader-image/summaries":        unnoticed,
	"clock-behind-before-reader/export":    reported,
	"clock-behind-before-reader/changes":   unnoticed,
	"clock-behind-before-reader/summaries": unnoticed,
}
