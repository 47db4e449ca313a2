"""Building blocks shared by the admin pages: base classes, links, columns and markup."""
