//go:build !mutant_orphandelete

package jetstream

// orphanDelete is true in the mutant that deletes, instead of quarantining, stream directories that
// the catalog does not list.
const orphanDelete = false
