"""Pure logic of CustomResourceDefinitions (CRDs) and custom resources."""
