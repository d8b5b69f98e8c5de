package forks

// exceptions lists the cells in which a reader does not get each message once. The hub keeps only an
// export's last position, so a restored edge cannot prove all that it has delivered (docs/backup.md, "Restore").
var exceptions = map[string]outcome{
	// A later run has delivered the backlog.
	"backlog-image/export":    reported,
	"backlog-image/changes":   reported,
	"backlog-image/summaries": reported,

	// The backup has open windows, whose summaries were delivered later.
	"backlog-backup/summaries": reported,

	// The image is older than the export.
	"before-reader-image/export":           reported,
	"before-reader-image/changes":          reported,
	"before-reader-image/summaries":        reported,
	"clock-behind-before-reader/export":    reported,
	"clock-behind-before-reader/changes":   reported,
	"clock-behind-before-reader/summaries": reported,
}
