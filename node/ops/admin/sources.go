package admin

// The commands about the machines behind an edge. Both take a sources.Request, and return a sources.Listing.
// Only the second heeds the request's pattern, because a viewer may run the first.
const (
	SourcesCommand       = "sources"
	ForgetSourcesCommand = "sources-forget"
)
