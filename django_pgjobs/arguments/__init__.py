"""How values become JSON and come back: signatures, codecs and typed objects. It knows no job."""
