//go:build !mutant_orphandelete

package jetstream

// orphanDelete is true only in a deliberately faulty build that tests must detect. That build
// deletes the stream directories that the catalog does not list, instead of quarantining them.
const orphanDelete = false
