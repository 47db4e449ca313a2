"""Development tools. Nothing here is part of the package."""
