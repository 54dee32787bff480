"""Pure logic of the aggregation layer: APIServices and extension API servers."""
