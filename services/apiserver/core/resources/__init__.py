"""The strategies of resources with special behaviour, one file each; `..strategies` finds them."""
